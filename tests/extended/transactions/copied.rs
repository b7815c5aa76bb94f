//! A program in which two functions share a result key, or two jobs a key, cannot build a manager.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::processes::run_example;

#[tokio::test]
async fn a_copied_template_fails_every_kind_of_manager() {
    let (status, output) = run_example("copied_template", None, &[]).await;
    assert_eq!((status, output.lines().count()), (Some(0), 3), "{output}");
    for line in output.lines() {
        for part in [
            "::debit::run` (",
            "::refund::run` (",
            "`debit:*:*`",
            "feature flag",
            "a new key would pay twice",
        ] {
            assert!(line.contains(part), "{line}");
        }
        let [same_name, own_key] = ["same `name`", "its own key"].map(|it| line.find(it).unwrap());
        assert!(same_name < own_key, "{line}");
    }
}

#[tokio::test]
async fn so_does_the_copied_key_of_a_job_or_of_a_result_in_redis() {
    for (example, key) in [
        ("copied_job", "`cron:report`"),
        ("copied_result_key", "`mail:*`"),
    ] {
        let (status, output) = run_example(example, None, &[]).await;
        assert_eq!(status, Some(0), "{output}");
        assert!(
            output.contains(key) && output.contains("same `name`"),
            "{output}"
        );
    }
}

#[tokio::test]
async fn a_shared_lock_a_shared_name_a_constant_and_a_template_without_text_are_no_copies() {
    #[distributed_lock(key = "shared", every = "1h", max_hold = "1m", name = "shared")]
    async fn hourly() {}
    #[distributed_lock(key = "shared", cron = "@daily", max_hold = "1m", name = "shared")]
    async fn daily() {}
    #[distributed_lock(key = "shared", on_busy = skip)]
    async fn by_an_admin() {}
    #[distributed_lock(key = "shared", remember = "1h", request = ())]
    async fn with_a_result() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "{a}:{b}", every = "1h", max_hold = "1m")]
    async fn one(a: u8, b: u8) {}
    #[distributed_lock(key = "{a}:{b}", every = "1h", max_hold = "1m")]
    async fn other(a: u8, b: u8) {}

    const ORDERS: &str = "orders";
    const USERS: &str = "users";
    #[distributed_lock(key = "sync:{ORDERS}", every = "1h", max_hold = "1m")]
    async fn orders() {}
    #[distributed_lock(key = "sync:{USERS}", every = "1h", max_hold = "1m")]
    async fn users() {}
    #[distributed_lock(key = format!("sync:{}", "carts"), every = "1h", max_hold = "1m")]
    async fn carts() {}
    #[distributed_lock(key = format!("sync:{}", 1), every = "1h", max_hold = "1m")]
    async fn shard() {}
    #[distributed_lock(key = format!("sync:{:?}", std::cmp::Ordering::Less), every = "1h", max_hold = "1m")]
    async fn variant() {}
    #[distributed_lock(key = "sync:{tenant}", every = "1h", max_hold = "1m")]
    async fn tenant(tenant: u8) {}

    let _ = (
        hourly,
        daily,
        by_an_admin,
        one,
        other,
        orders,
        users,
        carts,
        tenant,
    );
    let _ = (shard, variant);
    LockManager::in_memory()
        .scope(with_a_result())
        .await
        .unwrap();
}

#[test]
fn jobs_that_a_macro_names_are_no_copies() {
    macro_rules! jobs {
        ($($key:expr => $name:ident),+) => {$(
            mod $name {
                use lock_runtime::distributed_lock;

                #[distributed_lock(key = format!("named:{}", stringify!($name)), every = "1h", max_hold = "1m")]
                pub(super) async fn named() {}
                #[distributed_lock(key = format!("passed:{}", $key), every = "1h", max_hold = "1m")]
                pub(super) async fn passed() {}
                #[distributed_lock(key = format!("assigned:{n}", n = $key), every = "1h", max_hold = "1m")]
                pub(super) async fn assigned() {}
            }
            let _ = ($name::named, $name::passed, $name::assigned);
        )+};
    }

    jobs!("a" => orders, "b" => users);
    let builder = LockManager::builder().node(lock_runtime::memory());
    builder.build().unwrap();
}
