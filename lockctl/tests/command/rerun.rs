//! `rerun --now`.

use crate::site::Site;

#[tokio::test]
async fn it_starts_a_job_long_after_its_due_time() {
    let site = Site::start(3);
    site.assert("lockctl run --key other --ttl 60s -- true", 0);
    site.assert("LOCK_NODES='memory()' lockctl rerun k --now --yes", 64);
    site.assert("lockctl rerun k --now", 2);
    assert!(site.json("inspect k", 0)["run_requested_ms"].is_null());
    let (_, warning) = site.assert("lockctl rerun k --now --yes", 0);
    assert!(warning.contains("check the key"), "{warning}");
    assert!(
        site.assert("lockctl inspect k", 0)
            .0
            .contains("run requested")
    );
    let listed = site.json("list", 0)["locks"].take();
    assert_eq!(
        (listed.as_array().unwrap().len(), &listed[0]["key"]),
        (1, &"k".into())
    );

    let mut replica = site.spawn(
        "--ttl 60s --cron '0 0 29 2 *' --catch-up 1s --repeat",
        "echo runs",
    );
    while replica.line().await != "runs" {}
    lock_tests::eventually(lock_tests::DEADLINE, "the request ends", || {
        site.json("inspect k", 0)["run_requested_ms"].is_null()
    })
    .await;
    let (_, message) = site.assert("lockctl rerun k --now --yes", 2);
    assert!(message.contains("which is its last due time"), "{message}");
}
