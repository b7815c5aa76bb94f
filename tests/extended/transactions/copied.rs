//! A program in which two functions share a `once_per` template cannot build a manager.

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
            "must keep their templates",
        ] {
            assert!(line.contains(part), "{line}");
        }
    }
}
