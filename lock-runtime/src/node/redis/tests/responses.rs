//! How a node reads each response to a release or a renewal.

use super::*;
use crate::node::redis::commands::NATIVE_RELEASE;
use crate::node::redis::unexpected::NOT_REDIS;
use crate::node::testing::ask_if_missing;
use crate::node::{Content, Kind, Ownership, StoredResult, StoredValue};

const TTL: Duration = Duration::from_secs(30);

/// A node whose server has `DELEX`, and responds to the next scripts with `State::released`.
fn node_with_native_release(server: &FakeServer, pair: [&'static str; 2]) -> Arc<RedisNode> {
    let script = move |command: &[String]| match &*command[0] {
        "EVAL" if command[1] == NATIVE_RELEASE.source => Some(":1\r\n".to_owned()),
        "DELEX" => Some(format!("{}\r\n", pair[0])),
        "DEL" => Some(format!("{}\r\n", pair[1])),
        _ => None,
    };
    server.with_state(|state| state.script = Some(Box::new(script)));
    server.node(RedisConnectionInfo::default())
}

pub(super) fn release_with_result(owner: &Arc<Ownership>) -> Arc<NodeCommand> {
    let content = Content {
        kind: Kind::Value,
        request_hash: None,
        payload: Box::default(),
    };
    let action = Action::Release {
        keep: None,
        was_held: true,
        is_retry: false,
        record: Some(StoredValue::Result(StoredResult {
            token: 1,
            content: Arc::new(content),
            left: TTL,
            is_chosen: false,
            keeps_lock: false,
        })),
    };
    NodeCommand::new(owner, action, Deadline::within(TTL))
}

/// Sends the request, and describes its answer in one or two words.
async fn read(node: &RedisNode, request: &Arc<NodeCommand>) -> String {
    let (answer, is_missing) = ask_if_missing(node, request).await;
    let answer = match answer {
        Ok(Answer::NotOurs) => "not-ours",
        Ok(Answer::Released { others_wait: false }) => "released",
        Ok(Answer::Released { others_wait: true }) => "others-wait",
        Ok(Answer::Granted { .. }) => "renewed",
        other => {
            assert_eq!(&*reason(other), NOT_REDIS);
            "invalid"
        }
    };
    [answer, if is_missing { " missing" } else { "" }].concat()
}

/// A script's response, and how it is read for a plain release, a release that stores a value, and a renewal.
#[rustfmt::skip]
const CODES: [(i64, [&str; 3]); 16] = [
    (-1, ["invalid",             "invalid",             "invalid"]),
    (0,  ["not-ours missing",    "not-ours",            "invalid"]),
    (1,  ["released",            "released",            "renewed"]),
    (2,  ["others-wait",         "others-wait",         "invalid"]),
    (3,  ["invalid",             "released",            "invalid"]),
    (4,  ["invalid",             "others-wait",         "invalid"]),
    (5,  ["invalid",             "invalid",             "invalid"]),
    (6,  ["invalid",             "invalid",             "invalid"]),
    (7,  ["invalid",             "invalid",             "invalid"]),
    (8,  ["not-ours missing",    "not-ours missing",    "invalid missing"]),
    (9,  ["released missing",    "released missing",    "renewed missing"]),
    (10, ["others-wait missing", "others-wait missing", "invalid missing"]),
    (11, ["invalid missing",     "released missing",    "invalid missing"]),
    (12, ["invalid missing",     "others-wait missing", "invalid missing"]),
    (13, ["invalid missing",     "invalid missing",     "invalid missing"]),
    (17, ["invalid missing",     "invalid missing",     "invalid missing"]),
];

#[tokio::test]
async fn each_response_of_a_script() {
    let server = FakeServer::default();
    let node = server.node(RedisConnectionInfo::default());
    take(&node).await.expect("the node is connected");
    let owner = || testing::owner(KEY);
    for (code, [plain, storing, renewal]) in CODES {
        let until = Instant::now() + TTL;
        for (request, expected) in [
            (testing::release(&owner(), None), plain),
            (testing::release(&owner(), Some(TTL)), plain),
            (release_with_result(&owner()), storing),
            (testing::renew(&owner(), TTL, until), renewal),
        ] {
            server.with_state(|state| state.released = [code].into());
            assert_eq!(read(&node, &request).await, expected, "{code}: {request:?}");
        }
    }
}

#[tokio::test]
async fn each_response_of_a_native_release() {
    // Unless the pair deletes the lock, the script follows. It responds with 0 here.
    for (pair, expected) in [
        ([":1", ":0"], "released"),
        ([":1", ":1"], "others-wait"),
        ([":1", "-NOPERM no"], "released"),
        ([":0", ":0"], "not-ours missing"),
        ([":0", ":1"], "not-ours missing"),
        (["-ERR unknown command 'DELEX'", ":0"], "not-ours missing"),
    ] {
        let server = FakeServer::default();
        let node = node_with_native_release(&server, pair);
        take(&node).await.expect("the node is connected");
        let request = testing::release(&testing::owner(KEY), None);
        assert_eq!(read(&node, &request).await, expected, "{pair:?}");
        assert!(server.has_received("DELEX"));
    }
}

#[tokio::test]
async fn the_error_of_a_command_does_not_show_the_password() {
    let server = FakeServer::default();
    let node = server.node(RedisConnectionInfo::default().set_password("hunter2"));
    take(&node).await.expect("the node is connected");
    let echo = |_: &[String]| Some("-ERR rejected for hunter2\r\n".to_owned());
    server.with_state(|state| state.script = Some(Box::new(echo)));

    for reason in [
        reason(take(&node).await),
        reason(release(&node, None).await),
    ] {
        assert!(
            reason.starts_with("ERR") && !reason.contains("hunter2"),
            "{reason}"
        );
    }
}
