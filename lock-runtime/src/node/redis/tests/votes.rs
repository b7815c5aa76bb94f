//! Which requests count towards a quorum if the server has restarted, or if its Redis replicas do not confirm them.

use super::responses::release_with_result;
use super::*;
use crate::node::{Fence, Lookup, Record, ResultLookup, StoredRecord, StoredValue};
use crate::schedule::Schedule;

const TTL: Duration = Duration::from_secs(30);

/// Each kind of request, whether a restarted server abstains from it, and whether Redis replicas must confirm it.
#[rustfmt::skip]
const REQUESTS: [(&str, bool, bool); 15] = [
    ("acquire",              true,  true),
    ("acquire with a token", true,  true),
    ("acquire for a job",    true,  true),
    ("acquire for a result", true,  true),
    ("renew",                true,  true),
    ("mark",                 true,  true),
    ("store a result",       true,  true),
    ("store a last run",     true,  true),
    ("ping",                 true,  true),
    ("read the owner",       true,  false),
    ("watch",                true,  false),
    ("survey",               true,  false),
    // The script requires the lock, which this server can only have granted while it had its vote.
    ("raise a token",        false, true),
    ("release",              false, false),
    ("unmark",               false, false),
];

/// Sends a request that the server executes successfully.
async fn send(server: &FakeServer, node: &Arc<RedisNode>, kind: &str) -> Result<(), NodeError> {
    let (node, owner, deadline) = (Arc::clone(node), testing::owner(KEY), Deadline::within(TTL));
    let fence = || Fence { token: 7, ttl: TTL };
    let acquire = |fence, lookup| Action::Acquire {
        ttl: TTL,
        fence,
        lookup,
    };
    let release = |record| Action::Release {
        keep: None,
        was_held: true,
        is_retry: false,
        record,
    };
    let action = match kind {
        "ping" => return node.ping(deadline).await,
        "watch" => {
            return node
                .watch(KEY.into(), "1-me".into(), deadline)
                .await
                .map(drop);
        }
        "survey" => {
            return node
                .survey([KEY.into()].into(), false, deadline)
                .await?
                .vote;
        }
        "acquire" => acquire(None, None),
        "acquire with a token" => acquire(Some(fence()), None),
        "acquire for a job" => {
            acquire(Some(fence()), Some(Lookup::Job(Schedule::Every(TTL).job())))
        }
        "acquire for a result" => acquire(
            Some(fence()),
            Some(Lookup::Result(ResultLookup::First { room: None })),
        ),
        "renew" => Action::Renew {
            ttl: TTL,
            fence: None,
            until: Instant::now() + TTL,
        },
        "mark" => Action::Mark {
            token: 7,
            cleared: 0,
            ttl: TTL,
        },
        "store a result" => release_with_result(&owner).action.clone(),
        "store a last run" => release(Some(StoredValue::Run(StoredRecord::new(Record::read(
            format!("{:060} 1 1 0 owner", 7).as_bytes(),
        )?)))),
        "read the owner" => Action::ReadOwner,
        "raise a token" => Action::RaiseFence(fence()),
        "release" => release(None),
        "unmark" => Action::Unmark(0..=7),
        other => panic!("{other}"),
    };
    server.with_state(|state| state.released = [i64::from(kind != "unmark")].into());
    ask(&*node, &NodeCommand::new(&owner, action, deadline))
        .await
        .map(drop)
}

#[tokio::test]
async fn a_restarted_server_counts_towards_no_quorum() {
    let server = FakeServer::default();
    let restarted = |command: &[String]| {
        let info = "redis_version:7.0.15\r\nrun_id:new\r\nuptime_in_seconds:0\r\n";
        (command[0] == "INFO").then(|| bulk(info))
    };
    server.with_state(|state| state.script = Some(Box::new(restarted)));
    let node = RedisNode::new(ServerConfig {
        max_ttl: Some(100 * TTL),
        ..config(
            0,
            Endpoint::Server(server.address()),
            RedisConnectionInfo::default(),
        )
    });

    for (kind, abstains, _) in REQUESTS {
        match send(&server, &node, kind).await {
            Err(NodeError::Abstains(_)) if abstains => {}
            Ok(()) if !abstains => {}
            other => panic!("{kind}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn no_write_counts_without_the_required_replicas() {
    let server = FakeServer::default();
    let node = node_with(
        1,
        Endpoint::Server(server.address()),
        RedisConnectionInfo::default(),
    );

    for (kind, _, needs_replicas) in REQUESTS {
        server.with_state(|state| state.replicas = 1);
        assert_eq!(send(&server, &node, kind).await, Ok(()), "{kind}");

        server.with_state(|state| state.replicas = 0);
        let unconfirmed = send(&server, &node, kind).await;
        assert_eq!(unconfirmed.is_err(), needs_replicas, "{kind}");
    }
}
