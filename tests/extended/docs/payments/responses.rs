//! Which responses of the provider close a payment.

use super::{assert_charged_but_not_booked, assert_retries};
use crate::point_of_no_return::provider::{http, id};
use crate::point_of_no_return::service::Backend;
use lock_tests::{DEADLINE, eventually_async};

#[tokio::test]
async fn a_resend_that_fails_is_looked_up_at_once() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.answer_with(Some(http("500 Replayed", "")));
    assert_charged_but_not_booked(&backend, &service, "2:a").await;
    assert_retries(&backend, &service, &["2:a"]).await;
}

#[tokio::test]
async fn a_status_that_is_not_final_is_never_booked() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.hide_charges(true);
    let with = |status: &str| {
        let body = format!(r#"{{"charge":2,"cents":500,"status":"{status}"}}"#);
        backend.provider.answer_with(Some(http("200 OK", &body)));
    };
    for status in ["requires_action", "pending"] {
        with(status);
        assert_charged_but_not_booked(&backend, &service, "2:a").await;
    }
    with("succeeded");
    assert_retries(&backend, &service, &["2:a"]).await;
}

#[tokio::test]
async fn a_declined_retry_is_closed_once_its_lookup_reports_a_failure() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.decline_all(true);
    backend.provider.lose_answers(true);
    assert_eq!(service.retry("2:a").await.unwrap().0, 500);
    backend.provider.lose_answers(false);

    for (lookup, status) in [
        (r#"{"status":"pending"}"#, 500),
        (r#"{"status":"succeeded"}"#, 500),
        (r#"{"charge":1,"cents":500}"#, 500),
        (r#"{"status":"failed"}"#, 402),
    ] {
        backend.provider.answer_lookups_with(lookup);
        assert_eq!(service.retry("2:a").await.unwrap().0, status, "{lookup}");
    }
    assert_eq!(backend.booking("2:a").await.unwrap(), r#""declined""#);
}

#[tokio::test]
async fn a_rejection_closes_the_payment_only_if_it_answers_the_first_request() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.hide_charges(true);
    for (status, first, resent) in [("400 Bad", "2:a", "2:b"), ("422 Bad", "3:c", "2:d")] {
        backend.provider.lose_answers(true);
        assert_charged_but_not_booked(&backend, &service, resent).await;
        backend.provider.answer_with(Some(http(status, "")));
        assert_charged_but_not_booked(&backend, &service, resent).await;
        assert_eq!(service.retry(first).await.unwrap().0, 402);
        assert_eq!(backend.booking(first).await.unwrap(), r#""declined""#);
    }
    backend.provider.hide_charges(false);
    assert_retries(&backend, &service, &["2:b", "2:d"]).await;
}

#[tokio::test]
async fn a_late_rejection_of_the_first_request_does_not_hide_the_charge_of_a_resend() {
    let backend = Backend::start(1).await;
    let [first, second] = [(); 2].map(|()| backend.service("axum"));
    let (process, _second_process) = tokio::join!(first.start(), second.start());
    backend.provider.hide_charges(true);
    backend.provider.hold(Some(process.pid()));
    backend
        .provider
        .answer_with(Some(http("422 Duplicate", "")));
    let (status, ()) = tokio::join!(first.status("2:a", 500), async {
        backend.until_held(1).await;
        backend.provider.lose_answers(true);
        eventually_async(DEADLINE, "the charge is resent", || async {
            backend.expire("pay:*");
            second.status("2:a", 500).await == Some(500)
        })
        .await;
        backend.release();
    });
    assert_eq!(status, Some(500));
    backend.provider.lose_answers(false);
    assert_retries(&backend, &second, &["2:a"]).await;
}

#[tokio::test]
async fn a_charge_for_a_closed_row_is_logged() {
    let backend = Backend::start(1).await;
    let (service, log) = (
        backend.service("axum"),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let process = service.start_with_log(log.reopen().unwrap().into()).await;
    assert_retries(&backend, &service, &["2:booked", "2:booked"]).await;
    backend.provider.hold(Some(process.pid()));
    let (status, ()) = tokio::join!(service.status("2:a", 500), async {
        backend.until_held(1).await;
        let give_up = r#"UPDATE payments SET outcome = '"givenup"' WHERE outcome IS NULL"#;
        backend.postgres.query(give_up);
        backend.release();
    });
    assert_eq!(status, Some(410));
    let log = std::fs::read_to_string(log).unwrap();
    let lines: Vec<_> = log
        .lines()
        .filter(|it| it.contains("charge is not booked"))
        .collect();
    assert_eq!(lines.len(), 1, "{log}");
    let charge = format!("Charge({})", backend.provider.charges("2:a")[0]);
    for part in ["ERROR", &id("2:a"), &charge] {
        assert!(lines[0].contains(part), "{log}");
    }
}

#[tokio::test]
async fn a_wallet_and_a_card_in_one_process_cause_no_warning_about_their_keys() {
    let backend = Backend::start(1).await;
    let (service, log) = (
        backend.service("axum"),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let _process = service.start_with_log(log.reopen().unwrap().into()).await;
    assert_retries(&backend, &service, &super::EACH).await;
    let log = std::fs::read_to_string(log).unwrap();
    assert!(!log.contains("share a key"), "{log}");
}

#[tokio::test]
async fn a_rejection_is_logged_with_the_start_of_the_providers_reason() {
    let backend = Backend::start(1).await;
    let (service, log) = (
        backend.service("axum"),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let _process = service.start_with_log(log.reopen().unwrap().into()).await;
    let reason = format!("unknown\nmerchant {}", "é".repeat(100_000));
    backend.provider.answer_with(Some(http("400 Bad", &reason)));
    assert_eq!(service.retry("2:a").await.unwrap().0, 402);

    let log = std::fs::read_to_string(log).unwrap();
    let line = log.lines().find(|it| it.contains("merchant")).expect(&log);
    assert!(
        line.contains("ERROR") && line.contains(&id("2:a")),
        "{line}"
    );
    assert!(line.len() < 2000, "{} bytes", line.len());
}
