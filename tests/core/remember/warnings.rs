//! The log shows what no caller can see: shared keys, results that change, and failures after a hang-up.

use super::{HOUR, SECOND, TTL};
use futures_util::future::BoxFuture;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Seek};
use std::sync::Arc;
use tokio::time::{sleep, timeout};
use tracing::Instrument;
use tracing::instrument::WithSubscriber;

fn logged(text: &str) -> Vec<String> {
    let all = logs::captured();
    let lines = all.lines().filter(|line| line.contains(text));
    lines.map(String::from).collect()
}

async fn store<T>(locks: &LockManager, name: &'static str, key: &str, value: T)
where
    T: Serialize + DeserializeOwned + Send + 'static,
{
    let lock = locks.lock(key).name(name).ttl(TTL).remember(HOUR);
    let stored = lock.run(|_| async { Ok::<_, ()>(value) }).await;
    stored.unwrap().unwrap();
}

#[tokio::test]
async fn functions_with_the_same_name_share_their_result_without_a_warning() {
    #[distributed_lock(key = "book:{id}", name = "book", remember = "1h", request = ())]
    async fn webhook(id: u64) -> Result<String, LockError> {
        Ok("booked by the webhook".into())
    }
    #[distributed_lock(key = "book:{id}", name = "book", remember = "1h", request = ())]
    async fn return_page(id: u64) -> Result<String, LockError> {
        Ok("booked by the page".into())
    }
    logs::capture();
    let locks = LockManager::in_memory();
    let first = locks.scope(webhook(1)).await.unwrap();
    assert_eq!(locks.scope(return_page(1)).await.unwrap(), first);
    assert_eq!(logged("share a key"), [] as [String; 0]);
}

#[tokio::test]
async fn requests_with_the_same_key_are_named() {
    logs::capture();
    let locks = LockManager::in_memory();
    store(&locks, "charge", "secret:1", 1).await;
    store(&locks, "refund", "secret:2", 1).await;
    assert_eq!(logged("share a key"), [] as [String; 0]);
    store(&locks, "refund", "secret:1", 1).await;
    let line = logged("share a key").concat();
    assert!(line.contains("charge") && line.contains("refund"), "{line}");
    assert!(!line.contains("secret"), "{line}");
}

#[tokio::test]
async fn a_result_that_changes_on_its_way_back_is_stored_and_logged() {
    #[derive(Serialize, Deserialize)]
    struct Paid {
        id: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Refunded {
        id: u8,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Answer {
        Paid(Paid),
        Refunded(Refunded),
        Declined { id: u8, reason: u8 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Twins {
        Paid { id: u8 },
        Refunded { id: u8 },
    }
    #[derive(Serialize, Deserialize)]
    struct Pair(u8, u8);
    #[derive(Serialize, Deserialize)]
    struct OtherPair(u8, u8);
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Pairs {
        First(Pair),
        Second(OtherPair),
    }
    /// JSON stores each alias as the variant before it.
    #[derive(Serialize, Deserialize)]
    enum Renamed {
        Tuple(u8, u8),
        #[serde(rename(serialize = "Tuple"))]
        TupleAlias(u8, u8),
        Struct {
            id: u8,
        },
        #[serde(rename(serialize = "Struct"))]
        StructAlias {
            id: u8,
        },
    }
    logs::capture();
    let locks = LockManager::in_memory();
    let mut calls = 0;
    macro_rules! check {
        ($value:expr, $warnings:literal) => {
            calls += 1;
            let name = stringify!($value);
            let before = logged("result changes").len();
            store(&locks, name, &calls.to_string(), $value).await;
            assert_eq!(logged("result changes").len() - before, $warnings, "{name}");
        };
    }
    check!(Answer::Paid(Paid { id: 1 }), 0);
    check!(Twins::Paid { id: 1 }, 0);
    check!(vec![(0..99).collect::<HashSet<u8>>()], 0);
    check!((0..99).map(|n| (n, 0.1_f32)).collect::<HashMap<u8, _>>(), 0);
    check!(Cow::Borrowed("text"), 0);
    check!(serde_json::json!({"a": [1, -1, 0.5, null, "b"]}), 0);
    check!(Answer::Declined { id: 1, reason: 2 }, 1);
    check!(vec![Answer::Declined { id: 1, reason: 2 }], 1);
    check!(vec![Answer::Refunded(Refunded { id: 1 })], 1);
    check!(Twins::Refunded { id: 1 }, 1);
    check!(Some(f64::NAN), 1);
    check!(Some(None::<u8>), 0);
    check!(vec![Some(1), None], 0);
    check!(vec![Some(None::<u8>)], 0);
    check!(vec![Pairs::First(Pair(1, 2))], 0);
    check!(vec![Pairs::Second(OtherPair(1, 2))], 1);
    check!(vec![Renamed::Tuple(1, 2), Renamed::Struct { id: 1 }], 0);
    check!(vec![Renamed::TupleAlias(1, 2)], 1);
    check!(vec![Renamed::StructAlias { id: 1 }], 1);
}

/// The line of the log after the caller has hung up, with the spans around it.
async fn line_after_hang_up(call: impl Future) -> String {
    let mut file = Arc::new(tempfile::tempfile().unwrap());
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(Arc::clone(&file));
    let locks = LockManager::in_memory();
    let request = async {
        let call = locks.scope(call);
        let call = call.instrument(tracing::info_span!("request", id = 17));
        assert!(timeout(SECOND, call).await.is_err());
    };
    request.with_subscriber(subscriber.finish()).await;
    sleep(HOUR).await;
    let mut log = String::new();
    file.rewind().unwrap();
    file.read_to_string(&mut log).unwrap();
    let line = log.lines().find(|line| line.contains("caller was dropped"));
    let line = line.unwrap_or_else(|| panic!("no line in {log:?}"));
    assert!(line.contains("id=17") && !line.contains("secret"), "{line}");
    line.to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_hang_up_is_logged_with_its_error_and_span() {
    #[derive(Debug)]
    struct OnlyDebug;
    struct Silent;
    const KEY: &str = "pay:secret";
    macro_rules! check {
        ($error:ty, $value:expr, $text:literal, $($argument:tt)*) => {{
            #[distributed_lock(key = KEY, ttl = "1m", name = $text, on_error = |_| Ok(()), $($argument)*)]
            async fn pay() -> Result<(), $error> {
                sleep(TTL).await;
                Err($value)
            }
            let line = line_after_hang_up(pay()).await;
            let (_, error) = line.split_once(" error=").expect(&line);
            assert!(error.contains($text), "{line}");
        }};
    }
    async fn busy() -> anyhow::Error {
        let locks = LockManager::in_memory();
        let lock = || locks.lock("secret").ttl(TTL).acquire();
        let _held = lock().await;
        anyhow::Error::new(lock().await.unwrap_err()).context("no stock")
    }
    fn broken() -> Silent {
        panic!("it broke")
    }
    check!(
        anyhow::Error,
        busy().await,
        "no stock: lock is busy",
        remember = "1h",
        request = ()
    );
    check!(
        String,
        "pay:secret declined".into(),
        "declined",
        on_cancel = finish
    );
    check!(
        OnlyDebug,
        OnlyDebug,
        "OnlyDebug",
        remember = "1h",
        request = ()
    );
    check!(
        Silent,
        Silent,
        "Silent",
        every = "1h",
        max_hold = "1h",
        on_cancel = finish
    );
    check!(Silent, broken(), "it broke", on_cancel = finish);
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_standard_library_is_logged_even_if_the_attribute_cannot_see_its_type() {
    async fn decline() -> io::Result<()> {
        sleep(TTL).await;
        Err(io::Error::other("declined"))
    }
    #[distributed_lock(key = "k", ttl = "1m", on_cancel = finish)]
    fn boxed() -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            decline().await?;
            Ok(())
        })
    }
    #[distributed_lock(key = "k", ttl = "1m", on_cancel = finish)]
    async fn generic<E: From<LockError> + From<io::Error> + Send + 'static>() -> Result<(), E> {
        Ok(decline().await?)
    }
    let lock = |name| LockManager::in_memory().lock("k").name(name).ttl(TTL);
    for line in [
        line_after_hang_up(boxed()).await,
        line_after_hang_up(generic::<io::Error>()).await,
        line_after_hang_up(lock("a").finish_on_cancel().run(|_| decline())).await,
        line_after_hang_up(lock("b").remember(HOUR).run(|_| decline())).await,
    ] {
        assert!(line.contains("declined"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_whose_serialization_panics_still_counts_as_a_success() {
    #[derive(Debug, Deserialize)]
    struct Receipt;

    impl Serialize for Receipt {
        fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
            std::panic::resume_unwind(Box::new("by the test"))
        }
    }

    #[distributed_lock(key = "panics", remember = "1h", request = (), wait = "1s")]
    async fn pay() -> Result<Receipt, LockError> {
        Ok(Receipt)
    }

    logs::capture();
    let locks = LockManager::in_memory();
    locks.scope(pay()).await.unwrap();
    assert_eq!(logged("its serialization panicked").len(), 1);

    let retry = locks.scope(pay()).await.unwrap_err();
    assert_matches!(retry, LockError::Unreadable { .. });
}
