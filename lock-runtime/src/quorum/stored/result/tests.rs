//! Tests rounds for a key with `remember` on nodes that disagree.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures_util::poll;
use tokio::time::advance;

use super::*;
use crate::context::Context;
use crate::node::Answer;
use crate::node::{Content, Kind, MemoryNode, Node, NodeError, ReplyTo};
use crate::quorum::acquire::round::Round;
use crate::quorum::rules::votes::Decision;
use crate::quorum::{Fences, Strategy};
use crate::runtime::Runtime;

const TTL: Duration = Duration::from_secs(8);
const HOUR: Duration = Duration::from_hours(1);

fn node() -> Arc<dyn Node> {
    Arc::new(MemoryNode::new())
}

fn unavailable() -> Arc<dyn Node> {
    Arc::new(MemoryNode::unavailable(0))
}

fn quorum(nodes: &[&Arc<dyn Node>]) -> Arc<Quorum> {
    let nodes = nodes.iter().copied().cloned().collect();
    Arc::new(Quorum::new(
        nodes,
        TTL / 2,
        Fences::default(),
        Context::new("", TTL, Runtime::of_caller()),
    ))
}

fn request() -> AcquireRequest {
    AcquireRequest {
        fence_count: 1,
        lookup: Some(Lookup::Result(ResultLookup::First { room: None })),
        ..AcquireRequest::new(&"k".into(), TTL)
    }
}

fn result(token: u64, left: Duration) -> StoredValue {
    let content = Content {
        kind: Kind::Value,
        request_hash: None,
        payload: token.to_string().into_bytes().into(),
    };
    StoredValue::Result(StoredResult {
        token,
        content: Arc::new(content),
        left,
        is_chosen: false,
        keeps_lock: false,
    })
}

async fn store(node: &Arc<dyn Node>, result: StoredValue) {
    let mut grant = Round::new(&quorum(&[node]), &request()).unwrap().grant;
    grant.store_on_release(result);
    grant.release().confirmed().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_result_that_arrives_after_a_full_node_and_a_failed_one_is_written_back() {
    let round = Round::new(&quorum(&[&unavailable(), &node(), &node()]), &request()).unwrap();
    let asked = round.replies.mark_pending(|_, _| true);
    let mut replies: Vec<ReplyTo> = asked.map(|node| round.replies.reply_to(node)).collect();
    replies
        .remove(0)
        .send(Err(NodeError::unusable("it is down")));
    replies.remove(0).send(Ok(Answer::Full));
    let mut deciding = pin!(round.wait_for_decision());
    assert!(poll!(&mut deciding).is_pending());
    replies.remove(0).send(Ok(Answer::Done(result(1, HOUR))));
    assert_eq!(deciding.await, Decision::Granted);
}

#[tokio::test(start_paused = true)]
async fn a_clearing_outlives_an_older_result_with_a_longer_life() {
    let [n1, n2, n3, n4, n5] = std::array::from_fn(|_| node());
    for node in [&n1, &n2] {
        store(node, result(2, HOUR)).await;
    }
    for node in [&n3, &n4, &n5] {
        store(node, result(1, 24 * HOUR)).await;
    }
    let operator = quorum(&[&n1, &n2, &n3, &unavailable(), &unavailable()]);
    operator.clear_result(&request().key).await.unwrap();
    advance(2 * HOUR).await;
    let caller = quorum(&[&n1, &n2, &unavailable(), &n4, &n5]);
    caller
        .attempt(&request(), Strategy::AllAtOnce)
        .await
        .expect("the function runs again");
}

/// Requests the lock twice from a node that has a result. Returns whether that node would be sent a release.
async fn needs_release(loses_first_answer: bool) -> bool {
    let node = node();
    store(&node, result(1, HOUR)).await;
    let round = Round::new(&quorum(&[&node]), &request()).unwrap();
    round.ask_one(0).await;
    assert_matches!(round.reply(0), Some(Ok(Answer::Done(_))));
    if loses_first_answer {
        round
            .replies
            .reply_to(0)
            .send(Err(NodeError::unusable("no answer")));
    }
    round.ask_all();
    assert_eq!(round.wait_for_decision().await, Decision::Done);
    round.grant.owner.sent_to.contains(0)
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_refused_each_request_gets_no_release() {
    assert!(!needs_release(false).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_may_have_granted_an_earlier_request_gets_a_release() {
    assert!(needs_release(true).await);
}

/// Retries a result on two nodes that have lost its fencing token. One of them has another result under `other_token`.
/// Returns the first proposal and the chosen result.
async fn retry_next_to(other_token: fn(u64) -> u64) -> (StoredResult, StoredResult) {
    let first = quorum(&[&node(), &node(), &unavailable()]);
    let grant = first
        .attempt(&request(), Strategy::AllAtOnce)
        .await
        .unwrap();
    let own = Arc::clone(&result(0, HOUR).result().unwrap().content);
    let mut storing = grant.store(own, HOUR, true);

    let other = node();
    store(
        &other,
        result(other_token(storing.first.result.token), HOUR),
    )
    .await;
    storing.quorum = quorum(&[&unavailable(), &node(), &other]);
    let chosen = storing.propose_again().await.unwrap();
    storing.quorum = first;
    (storing.first.result.clone(), chosen)
}

#[tokio::test(start_paused = true)]
async fn a_retry_proposes_no_older_value_under_the_token_of_its_result() {
    let (own, chosen) = retry_next_to(|own| own - 1).await;
    assert_eq!((chosen.token, chosen.content), (own.token, own.content));
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_is_outbid_writes_back_the_later_value_under_a_new_token() {
    let (own, chosen) = retry_next_to(|own| own + 1).await;
    assert!(chosen.token > own.token + 1);
    assert_ne!(chosen.content, own.content);
}
