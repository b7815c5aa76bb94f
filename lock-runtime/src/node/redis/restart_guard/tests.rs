use super::*;

const MAX_TTL: Duration = Duration::from_mins(1);

const SEVERAL_NODES: Option<Duration> = Some(MAX_TTL);

const ONE_NODE: Option<Duration> = None;

fn info(uptime: u64) -> String {
    format!("# Server\r\nredis_version:7.0.15\r\nrun_id:abc\r\nuptime_in_seconds:{uptime}\r\n")
}

/// Builds the `INFO` response of a promoted server with a long uptime.
fn promoted(promotion: &str) -> String {
    format!(
        "{}master_replid:{promotion}\r\nmaster_replid2:d1\r\n",
        info(1_000_000)
    )
}

fn text(text: &str) -> Value {
    Value::BulkString(text.into())
}

fn stored(vote: &Value) -> GuardRecords {
    GuardRecords {
        vote: vote.clone(),
        first_seen: Value::Nil,
        first_seen_ttl: Value::Int(-2),
    }
}

fn guard(info: &str, vote: &Value, max_ttl: Option<Duration>) -> RestartGuard {
    RestartGuard::new(info, &stored(vote), max_ttl, &mut FirstSeen::default())
}

fn votes(info: &str, vote: &Value, max_ttl: Option<Duration>) -> bool {
    guard(info, vote, max_ttl).votes().is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_votes_when_it_is_older_than_the_longest_lease() {
    let guard = guard(&info(12), &text("an earlier incarnation"), SEVERAL_NODES);
    assert_eq!(
        guard.votes(),
        Err(NodeError::Abstains(Duration::from_secs(49)))
    );
    tokio::time::advance(Duration::from_millis(48_999)).await;
    assert!(guard.votes().is_err());
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(guard.votes(), Ok(()));
}

#[tokio::test]
async fn a_server_votes_if_it_is_old_or_its_vote_counted_before() {
    let never_promoted = format!("{}master_replid:x\r\nmaster_replid2:000\r\n", info(61));
    assert!(votes(&never_promoted, &Value::Nil, SEVERAL_NODES));
    assert!(votes(&info(61), &Value::Nil, SEVERAL_NODES));
    assert!(votes(&info(1), &text("abc"), SEVERAL_NODES));
    assert!(votes(&info(1), &Value::Nil, ONE_NODE));
    assert!(votes(&promoted("x"), &Value::Nil, ONE_NODE));
    assert!(votes("", &Value::Nil, SEVERAL_NODES));
}

#[tokio::test(start_paused = true)]
async fn a_promoted_server_votes_when_it_was_seen_for_as_long_as_the_longest_lease() {
    let mut seen = FirstSeen::default();
    let mut votes = |promotion: &str, vote: &Value| {
        let stored = stored(vote);
        RestartGuard::new(&promoted(promotion), &stored, SEVERAL_NODES, &mut seen).votes()
    };
    let other = text("abc");
    let remaining = |seconds| Err(NodeError::Abstains(Duration::from_secs(seconds)));
    assert_eq!(votes("x", &other), remaining(61));
    tokio::time::advance(Duration::from_mins(1)).await;
    assert_eq!(
        votes("x", &other),
        remaining(1),
        "a new connection changes nothing"
    );
    assert_eq!(votes("y", &other), remaining(61), "promoted again");
    assert_eq!(votes("y", &text("abc:x")), remaining(61));
    assert_eq!(votes("y", &text("abc:y")), remaining(61), "it is not new");
    assert_eq!(votes("y", &text("abc:y/60000")), Ok(()));
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(votes("y", &other), Ok(()));
}

#[test]
fn an_incarnation_is_over_when_the_server_is_a_replica_or_was_promoted_again() {
    let old = |info: &str| guard(info, &Value::Nil, SEVERAL_NODES);
    let (first, second) = (old(&info(61)), old(&promoted("x")));
    let info_of = |role: &str, promotion: &str, before: &str| {
        format!("role:{role}\r\nmaster_replid:{promotion}\r\nmaster_replid2:{before}\r\n")
    };
    for (info, first_is_over, second_is_over) in [
        (info_of("master", "x", "000"), false, false),
        (info_of("master", "y", "000"), false, false),
        (info_of("master", "x", "d1"), true, false),
        (info_of("master", "y", "x"), true, true),
        (info_of("slave", "x", "000"), true, true),
        (String::new(), false, false),
    ] {
        assert_eq!(first.has_role_changed(&info), first_is_over, "{info}");
        assert_eq!(second.has_role_changed(&info), second_is_over, "{info}");
    }
    assert!(
        !old("").has_role_changed(&info_of("slave", "x", "d1")),
        "the server does not tell"
    );
}

#[tokio::test(start_paused = true)]
async fn short_lived_clients_share_the_time_since_a_server_was_first_seen() {
    // The clock may start near zero, so advance it to make earlier instants representable.
    tokio::time::advance(Duration::from_secs(1_000_000)).await;
    let votes = |first_seen: &str, seconds_ago: u64| {
        let ttl = RECORD_TTL.saturating_sub(Duration::from_secs(seconds_ago));
        let stored = GuardRecords {
            vote: text("abc"),
            first_seen: text(first_seen),
            first_seen_ttl: Value::Int(i64::try_from(ttl.as_millis()).expect("a number")),
        };
        let mut seen = FirstSeen::default();
        let guard = RestartGuard::new(&promoted("x"), &stored, SEVERAL_NODES, &mut seen);
        (guard.votes(), guard.lacks_first_seen)
    };
    let remaining = |seconds| Err(NodeError::Abstains(Duration::from_secs(seconds)));
    assert_eq!(votes("abc:x", 0), (remaining(61), false));
    assert_eq!(votes("abc:x", 40), (remaining(21), false));
    assert_eq!(votes("abc:x", 61), (Ok(()), false));
    assert_eq!(votes("abc:y", 61), (remaining(61), true));
    assert_eq!(votes("abc", 61), (remaining(61), true));
    let without_expiry = GuardRecords {
        vote: Value::Nil,
        first_seen: text("abc:x"),
        first_seen_ttl: Value::Int(-1),
    };
    assert_eq!(without_expiry.seen_for("abc:x"), None);
}

#[tokio::test]
async fn only_a_server_that_has_stored_nothing_may_be_new() {
    let new = |info: &str, vote| match guard(info, &vote, SEVERAL_NODES).voting_state() {
        VotingState::Abstains { new, .. } => new,
        VotingState::Votes => None,
    };
    assert_eq!(new(&info(1), Value::Nil).as_deref(), Some("abc"));
    let promoted = promoted("x");
    assert_eq!(new(&promoted, Value::Nil).as_deref(), Some("abc:x"));
    assert_eq!(new(&info(1), text("an earlier incarnation")), None);
    assert_eq!(new(&promoted, text("abc")), None);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_longer_leases_waits_longer() {
    let restarted = |vote| guard(&info(1), &text(vote), SEVERAL_NODES);
    for enough in ["abc", "abc/60000", "abc/60001", "abc:x/60000"] {
        assert_eq!(restarted(enough).votes(), Ok(()), "{enough}");
    }
    for other in [
        "abc/59999",
        "abc/",
        "abc/-1",
        "abc/1e9",
        "/60000",
        "abcd/60000",
    ] {
        assert!(restarted(other).votes().is_err(), "{other}");
        assert_eq!(restarted(other).voting_record(), None, "{other}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_stores_why_its_vote_counts() {
    let stored = |guard: &RestartGuard| guard.voting_record();
    let old = guard(&info(61), &Value::Nil, SEVERAL_NODES);
    assert_eq!(stored(&old).as_deref(), Some("abc/60000"));
    old.update(&text("abc/90000"));
    assert_eq!(
        stored(&old).as_deref(),
        Some("abc/90000"),
        "another client has stored this"
    );
    old.update(&text("abc/1000"));
    assert_eq!(stored(&old).as_deref(), Some("abc/90000"));
    old.update(&text("abc"));
    assert_eq!(stored(&old).as_deref(), Some("abc"));
    old.update(&text("abc/90000"));
    assert_eq!(stored(&old).as_deref(), Some("abc"));

    let restarted = guard(&info(1), &Value::Nil, SEVERAL_NODES);
    assert_eq!(stored(&restarted), None);
    tokio::time::advance(MAX_TTL).await;
    assert_eq!(restarted.votes(), Ok(()));
    assert_eq!(stored(&restarted).as_deref(), Some("abc/60000"));
    let new = guard(&info(1), &Value::Nil, SEVERAL_NODES);
    new.grant_vote();
    assert_eq!(stored(&new).as_deref(), Some("abc"));
}

#[tokio::test]
async fn another_client_can_grant_the_vote() {
    let guard = guard(&info(1), &Value::Nil, SEVERAL_NODES);
    assert!(guard.votes().is_err());
    assert_eq!(guard.update(&text("abc")), VotingState::Votes);
    assert_eq!(guard.votes(), Ok(()));
}
