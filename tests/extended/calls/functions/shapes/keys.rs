//! All ways to write a key, and the resulting keys.

use std::fmt::{self, Display};
use std::sync::{Arc, Mutex};

use lock_runtime::{LockKey, distributed_lock};

use crate::calls::functions::shapes::{Outcome, assert_holds, locks};

const WIDTH: usize = 4;
const NIGHTLY: &str = "nightly:{not a template}";
static REGION: &str = "eu";

struct User {
    id: u64,
    tags: Vec<String>,
    pair: (u8, (u8, u8)),
    r#type: char,
}

struct Request {
    user: User,
}

impl Request {
    fn user(&self) -> &User {
        &self.user
    }
}

fn request() -> Request {
    Request {
        user: User {
            id: 7,
            tags: vec!["a:b".to_owned()],
            pair: (1, (2, 3)),
            r#type: 't',
        },
    }
}

#[distributed_lock(
    key = "{id}:{id:05}:{id:+}:{id:#x}:{name:?}:{name:>4}:{name:*^5}:{name:WIDTH$}:{{x}}:{part:.1}",
    ttl = "8s",
    manager = locks()
)]
async fn formatted(id: u8, name: &str, part: f32) -> Outcome<()> {
    assert_holds("7:00007:+7:0x7:\"n\":   n:**n**:n   :{x}:1.5");
    Ok(())
}

#[tokio::test]
async fn templates_have_the_same_result_as_format() -> Outcome<()> {
    formatted(7, "n", 1.46).await
}

/// The body does not use `width` and `digits`. This must not cause a warning.
#[distributed_lock(key = "{id:0width$}:{part:.digits$}", ttl = "8s", manager = locks())]
async fn padded(id: u8, width: usize, part: f32, digits: usize) -> Outcome<()> {
    assert_holds("0007:1.50");
    Ok(())
}

#[tokio::test]
async fn parameters_as_width_and_precision() -> Outcome<()> {
    padded(7, 4, 1.5, 2).await
}

#[distributed_lock(
    key = "{req.user().id:03}:{req.user.tags[0]}:{req.user.pair.1.0}:{req.user().r#type}:{list[at]}:{REGION}",
    ttl = "8s",
    manager = locks()
)]
async fn paths(req: Request, list: &[u8], at: usize) -> Outcome<User> {
    assert_holds("007:a:b:2:t:9:eu");
    Ok(req.user)
}

#[tokio::test]
async fn fields_methods_and_indices_in_a_template() -> Outcome<()> {
    assert_eq!(paths(request(), &[8, 9], 1).await?.id, 7);
    Ok(())
}

#[distributed_lock(key = NIGHTLY, ttl = "8s", manager = locks())]
async fn by_constant() -> Outcome<()> {
    assert_holds("nightly:{not a template}");
    Ok(())
}

#[distributed_lock(key = REGION, ttl = "8s", manager = locks())]
async fn by_static() -> Outcome<()> {
    assert_holds("eu");
    Ok(())
}

#[distributed_lock(key = id * 2, ttl = "8s", manager = locks())]
async fn by_arithmetic(id: i64) -> Outcome<()> {
    assert_holds("-8");
    Ok(())
}

#[distributed_lock(
    key = if id > 1 { format!("many:{id}") } else { "one".to_owned() },
    ttl = "8s",
    manager = locks()
)]
async fn by_condition(id: u8) -> Outcome<()> {
    assert_holds(if id > 1 { "many:2" } else { "one" });
    Ok(())
}

#[distributed_lock(key = &user, ttl = "8s", manager = locks())]
async fn by_conversion(user: User) -> Outcome<User> {
    assert_holds("user:7");
    Ok(user)
}

impl From<&User> for LockKey {
    fn from(user: &User) -> Self {
        format!("user:{}", user.id).into()
    }
}

#[distributed_lock(keys = [format_key(a), "k:{b}", b], ttl = "8s", manager = locks())]
async fn several(a: u8, b: &str) -> Outcome<()> {
    assert_holds("a");
    Ok(())
}

fn format_key(a: u8) -> String {
    format!("key:{a}")
}

#[tokio::test]
async fn keys_from_expressions() -> Outcome<()> {
    by_constant().await?;
    by_static().await?;
    by_arithmetic(-4).await?;
    by_condition(1).await?;
    by_condition(2).await?;
    assert_eq!(by_conversion(request().user).await?.id, 7);
    several(1, "a").await
}

/// The key expression locks a mutex. If its guard lived longer, the future would not be `Send`, and the body would
/// deadlock.
#[distributed_lock(key = *shared.lock().expect("not poisoned"), ttl = "8s", manager = locks())]
async fn from_a_mutex(shared: Arc<Mutex<u64>>) -> Outcome<u64> {
    assert_holds("8");
    let mut shared = shared.lock().expect("not poisoned");
    *shared += 1;
    Ok(*shared)
}

#[tokio::test]
async fn temporary_values_of_a_key_are_dropped_before_the_body_runs() -> Outcome<()> {
    let spawned = tokio::spawn(from_a_mutex(Arc::new(Mutex::new(8))));
    assert_eq!(spawned.await.expect("no panic")?, 9);
    Ok(())
}

/// Counts how often it is formatted.
struct Counted(Arc<Mutex<u8>>);

impl Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut count = self.0.lock().expect("not poisoned");
        *count += 1;
        write!(f, "{count}")
    }
}

#[distributed_lock(key = "{counted}", ttl = "8s", wait = "1s", manager = locks())]
async fn counting(counted: Counted) -> Outcome<()> {
    tokio::task::yield_now().await;
    assert_holds("1");
    Ok(())
}

#[tokio::test]
async fn a_key_is_computed_once() -> Outcome<()> {
    let count = Arc::default();
    counting(Counted(Arc::clone(&count))).await?;
    assert_eq!(*count.lock().expect("not poisoned"), 1);
    Ok(())
}

#[distributed_lock(key = ("{नमस्ते}:{id}"), ttl = "8s", manager = locks())]
async fn in_parentheses(id: u8, mut नमस्ते: u8) -> Outcome<u8> {
    assert_holds("1:8");
    नमस्ते += id;
    Ok(नमस्ते)
}

#[tokio::test]
async fn a_template_in_parentheses_with_a_non_latin_name() -> Outcome<()> {
    assert_eq!(in_parentheses(8, 1).await?, 9);
    Ok(())
}

#[distributed_lock(key = r#"{query["id"]}:{query["x-{a}:b"]:02}"#, ttl = "8s", manager = locks())]
async fn string_index(query: std::collections::BTreeMap<&str, u8>) -> Outcome<()> {
    assert_holds("7:08");
    Ok(())
}

#[tokio::test]
async fn a_string_as_an_index() -> Outcome<()> {
    string_index([("id", 7), ("x-{a}:b", 8)].into()).await
}
