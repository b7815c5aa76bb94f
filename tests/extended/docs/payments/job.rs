//! The job finishes payments whose clients never retry. A person resolves those that it cannot.

use crate::point_of_no_return::provider::{http, id};
use crate::point_of_no_return::service::Backend;
use lock_tests::http::ask;
use lock_tests::port::ReservedPort;
use lock_tests::{DEADLINE, eventually};

/// The first block of SQL after this heading.
fn sql_after<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, block) = page
        .split_once(heading)
        .unwrap()
        .1
        .split_once("```sql\n")
        .unwrap();
    block.split_once("```").unwrap().0
}

#[tokio::test]
async fn it_gives_up_what_has_not_begun_and_tries_again_within_a_minute_after_a_long_outage() {
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    backend.provider.lose_answers(true);
    backend.provider.hide_charges(true);
    assert_eq!(service.status("3:charged", 500).await, Some(500));
    postgres.query(&format!(
        "INSERT INTO payments VALUES ('{}', 3, 500)",
        id("3:open")
    ));
    backend.let_minutes_pass(10 * 60).await;
    assert_eq!(backend.until_closed("3:open").await, r#""givenup""#);
    assert_eq!(service.retry("3:open").await.unwrap().0, 410);
    assert_eq!(backend.provider.charges("3:open"), [] as [u64; 0]);

    let pause = "SELECT due BETWEEN now() AND now() + interval '1 minute' FROM payments WHERE outcome IS NULL";
    eventually(4 * DEADLINE, "the job postpones the other one", || {
        postgres.query(pause) == "t"
    })
    .await;
    backend.provider.hide_charges(false);
    backend.let_minutes_pass(1).await;
    let booked = backend.until_closed("3:charged").await;
    backend
        .assert_paid_once("3:charged", Some((200, booked)))
        .await;
}

#[tokio::test]
async fn charges_are_booked_although_a_schema_tool_has_dropped_their_markers() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let process = service.start().await;
    let payments = ["2:with-key", "3:without-key"];
    backend.provider.lose_answers(true);
    for payment in payments.into_iter().chain(["2:rejected", "2:declined"]) {
        assert_eq!(service.status(payment, 500).await, Some(500));
    }
    drop(process);
    backend.postgres.query("DROP TABLE lock_claims_v1");
    backend.provider.lose_answers(false);
    let _process = service.start().await;

    // A resend looks like a first request, so its failure must not close the payment.
    for (payment, status) in [("2:rejected", "422 Used"), ("2:declined", "402 No funds")] {
        backend.provider.answer_with(Some(http(status, "")));
        let response = service.retry(payment).await;
        backend.assert_paid_once(payment, response).await;
    }

    backend.let_minutes_pass(2).await;
    for payment in payments {
        let booked = backend.until_closed(payment).await;
        backend.assert_paid_once(payment, Some((200, booked))).await;
    }
}

/// The row is young again, as for a call that was slow between its row and its charge.
#[tokio::test]
async fn a_call_that_loses_to_give_up_gets_that_outcome_even_if_give_up_has_crashed() {
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    let key = format!("pay:{}", id("2:a"));
    postgres.query(&format!(
        "INSERT INTO payments VALUES ('{}', 2, 500, NULL, now() - interval '1h')",
        id("2:a")
    ));
    assert_eq!(service.retry("2:a").await.unwrap().0, 410);
    let as_mark = "convert_to('1 mark ' || split_part(encode(receipt, 'escape'), ' ', 3) || ' 31536000000 gone', 'UTF8')";
    for (receipt, age) in [("receipt", 0), (as_mark, 0), (as_mark, 1)] {
        postgres.query(&format!(
            "UPDATE lock_claims_v1 SET receipt = {receipt} WHERE key = '{key}'"
        ));
        postgres.query(&format!("UPDATE payments SET outcome = NULL, created = now() - interval '{age}h' WHERE customer = 2"));
        assert_eq!(service.retry("2:a").await.unwrap().0, 410, "{receipt}");
    }
    assert_eq!(backend.provider.charges("2:a"), [] as [u64; 0]);
}

#[tokio::test]
async fn the_gauge_shows_an_open_payment_until_a_person_follows_the_runbook() {
    let (backend, metrics) = (Backend::start(1).await, ReservedPort::new());
    let (mut service, metrics) = (backend.service("axum"), &metrics.address().to_string());
    service.variables.push(("METRICS", metrics.clone()));
    let _process = service.start().await;
    let oldest = async || -> u64 {
        let text = ask(metrics, "GET /metrics", "").await.body;
        text.trim()
            .rsplit_once("payments_oldest_open_seconds ")
            .unwrap()
            .1
            .parse()
            .unwrap()
    };
    backend.provider.lose_answers(true);
    backend.provider.hide_charges(true);
    for payment in ["3:booked", "3:refunded"] {
        assert_eq!(service.status(payment, 500).await, Some(500));
    }
    backend
        .postgres
        .query("INSERT INTO wallets VALUES (3, 10000)");
    backend.let_minutes_pass(60).await;
    assert!(oldest().await >= 3600);

    let runbook = include_str!("../../../../deploy/runbook.md");
    let open = backend
        .postgres
        .query(sql_after(runbook, "## Resolve a payment in doubt"));
    assert!(
        open.contains(&format!("{}|3|500|", id("3:booked"))),
        "{open}"
    );
    let charge = backend.provider.charges("3:booked")[0];
    let book = sql_after(runbook, "If there is a charge").replace("ID", &id("3:booked"));
    for _twice in 0..2 {
        backend
            .postgres
            .query(&book.replace("4711", &charge.to_string()));
    }
    backend
        .assert_paid_once("3:booked", service.retry("3:booked").await)
        .await;
    let close = sql_after(runbook, "If there is no charge").replace("ID", &id("3:refunded"));
    // The job could still resend the charge.
    backend.postgres.query(&close);
    assert_eq!(backend.booking("3:refunded").await, None);
    backend.let_minutes_pass(5 * 60).await;
    backend.postgres.query(&close);
    assert_eq!(service.retry("3:refunded").await.unwrap().0, 410);
    let key = format!("pay:{}", id("3:refunded"));
    let clear = || backend.lockctl(&["clear-result", &key, "--yes"]).0 == Some(0);
    eventually(DEADLINE, "the job is not trying it", clear).await;
    assert_eq!(
        backend
            .postgres
            .query("SELECT cents FROM wallets WHERE customer = 3"),
        "10500"
    );
    assert_eq!(oldest().await, 0);
}

#[tokio::test]
async fn payments_beyond_the_limit_get_503_and_leave_nothing() {
    let backend = Backend::start(1).await;
    let mut service = backend.service("axum");
    service.variables.push(("POOL_SIZE", "1".to_owned()));
    let process = service.start().await;
    backend.provider.hold(Some(process.pid()));
    backend.postgres.query("INSERT INTO wallets VALUES (1, 0)");
    let payments: Vec<_> = (0..10).map(|key| format!("3:{key}")).collect();
    let held = futures_util::future::join_all(payments.iter().map(|it| service.status(it, 500)));
    let (statuses, ()) = tokio::join!(held, async {
        backend.until_held(10).await;
        assert_eq!(service.status("13:a", 500).await, Some(503));
        assert_eq!(service.status("1:a", 500).await, Some(402));
        backend.release();
    });
    assert_eq!(statuses, [Some(200); 10]);
    assert_eq!(
        backend
            .postgres
            .query("SELECT count(*) FROM payments WHERE customer = 13"),
        "0"
    );
}

/// The first 100 payments fill the job's slots and always fail, so only a run that reuses a slot reaches the last one.
#[tokio::test]
async fn a_run_starts_more_payments_than_it_has_slots() {
    let backend = Backend::start(1).await;
    let _process = backend.service("axum").start().await;
    backend.postgres.query(&format!(
        "BEGIN;
        INSERT INTO payments (id, customer, cents, due) SELECT n, 7, 500, now() - interval '2h' FROM generate_series(1, 100) n;
        INSERT INTO payments (id, customer, cents, due, created) VALUES ('{}', 3, 500, now() - interval '1h', now() - interval '1h');
        ALTER TABLE payments ADD CHECK (customer <> 7) NOT VALID;
        COMMIT",
        id("3:last")
    ));
    assert_eq!(backend.until_closed("3:last").await, r#""givenup""#);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn it_closes_five_thousand_payments() {
        let backend = Backend::start(1).await;
        let _process = backend.service("axum").start().await;
        backend
            .postgres
            .query("INSERT INTO payments SELECT n, 3, 500 FROM generate_series(1, 5000) n");
        backend.let_minutes_pass(600).await;
        let open = "SELECT count(*) FROM payments WHERE outcome IS NULL";
        let mut since_first = None;
        for hundreds in (0..50).rev() {
            let has_progressed = || async {
                let open = sqlx::query_scalar::<_, i64>(open).fetch_one(&backend.db);
                open.await.unwrap() <= 100 * hundreds
            };
            lock_tests::eventually_async(8 * DEADLINE, "100 more are closed", has_progressed).await;
            since_first.get_or_insert_with(std::time::Instant::now);
        }
        let took = since_first.unwrap().elapsed();
        println!("measured: the recovery job closed 4,900 payments in {took:.0?}");
    }
}
