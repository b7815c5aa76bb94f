//! The keys `L` and `{L}` have the same stored values. The text of an argument cannot use that.

use lock_runtime::{LockError, LockManager, distributed_lock, memory};
use lock_tests::logs;
use std::assert_matches;
use std::time::Duration;

#[distributed_lock(key = "{user}:{key}", ttl = "1m", remember = "1h", request = (), on_cancel = stop)]
async fn pay(user: &str, key: &str) -> Result<String, LockError> {
    Ok(format!("receipt of {user}"))
}

#[distributed_lock(key = "{tenant}", ttl = "1m", every = "1h", on_busy = error, max_hold = "30d")]
async fn template(tenant: &str) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = tenant, ttl = "1m", every = "1h", on_busy = error, max_hold = "30d")]
async fn parameter(tenant: &str) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = tenant.0.clone(), ttl = "1m", every = "1h", on_busy = error, max_hold = "30d")]
async fn field(tenant: (String,)) -> Result<(), LockError> {
    Ok(())
}

#[expect(clippy::useless_format, reason = "a key of this form is under test")]
#[distributed_lock(key = format!("{}", tenant.trim()), ttl = "1m", every = "1h", on_busy = error, max_hold = "30d")]
async fn formatted(tenant: &str) -> Result<(), LockError> {
    Ok(())
}

fn warnings() -> usize {
    logs::captured().matches("a key in braces").count()
}

#[tokio::test]
async fn an_argument_does_not_reach_the_result_of_another_key() {
    let calls = async {
        pay("alice", "k1").await.unwrap();
        let error = pay("{alice", "k1}").await.unwrap_err();
        assert_matches!(error, LockError::InvalidKey { .. });
        for (user, key) in [("{alice", "k1"), ("{alice}", "k1"), ("alice", "{k1}")] {
            assert_eq!(pay(user, key).await.unwrap(), format!("receipt of {user}"));
        }
    };
    LockManager::in_memory().scope(calls).await;
}

#[tokio::test]
async fn an_argument_does_not_reach_the_record_of_another_job() {
    let calls = async {
        template("acme").await.unwrap();
        for refused in [
            template("{acme}").await,
            parameter("{acme}").await,
            field(("{acme}".to_owned(),)).await,
            formatted("{acme}").await,
        ] {
            let is_refused = matches!(refused, Err(LockError::InvalidKey { .. }));
            assert!(is_refused, "{refused:?}");
        }
    };
    LockManager::in_memory().scope(calls).await;
}

#[tokio::test]
async fn braces_are_harmless_behind_a_prefix_and_for_a_plain_lock() {
    #[distributed_lock(key = "{name}", ttl = "1m")]
    async fn plain(name: &str) -> Result<(), LockError> {
        Ok(())
    }
    logs::capture();
    let locks = LockManager::builder().node(memory()).prefix("shop:");
    let locks = locks.build().unwrap();
    for tenant in ["acme", "{acme}"] {
        locks.scope(template(tenant)).await.unwrap();
        LockManager::in_memory().scope(plain(tenant)).await.unwrap();
    }
    assert_eq!(warnings(), 0);
}

#[tokio::test]
async fn braces_from_the_code_keep_their_values_and_get_one_warning() {
    const KEY: &str = "{a{b}";
    macro_rules! stored {
        ($key:expr, $($name:ident = $value:literal),*) => {{
            #[distributed_lock(key = $key, ttl = "1m", remember = "1h", request = ())]
            async fn stored($($name: &'static str),*) -> Result<u8, LockError> {
                Ok(2)
            }
            stored($($value),*)
        }};
    }
    logs::capture();
    let locks = LockManager::in_memory();
    let hour = Duration::from_hours(1);
    for key in ["{a{b}", "{a}"] {
        let by_hand = locks.lock(key).ttl(hour / 60).remember(hour);
        let fresh = by_hand.run(|_| async { Ok::<_, ()>(1) }).await;
        assert!(fresh.unwrap().unwrap().is_fresh);
    }
    assert_eq!(warnings(), 1);
    let calls = async {
        [
            stored!("{{a}}",).await,
            stored!(KEY,).await,
            stored!("{{{id}}}", id = "a{b").await,
            stored!("{{{id}}}{rest}", id = "a", rest = "").await,
            stored!(format!("{{{}}}", id.trim()), id = "a").await,
        ]
    };
    assert_eq!(locks.scope(calls).await.map(Result::unwrap), [1; 5]);
    assert_eq!(warnings(), 2);
}

#[tokio::test]
async fn arguments_in_common_expressions_cannot_add_braces() {
    macro_rules! refused {
        ($a:ident, $b:ident: $($key:expr),+) => {$({
            #[distributed_lock(key = $key, ttl = "1m", remember = "1h", request = ())]
            async fn pay($a: &'static str, $b: &'static str) -> Result<(), LockError> {
                Ok(())
            }
            let paid = LockManager::in_memory().scope(pay("{alice", "k1}")).await;
            assert_matches!(paid, Err(LockError::InvalidKey { .. }), stringify!($key));
        })+};
    }
    refused!(a, b: a.to_owned() + ":" + b, [a, b].join(":"), [a, ":", b].concat(), String::from(a).to_ascii_lowercase() + b);
}
