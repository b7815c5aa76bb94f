//! What an operator does and sees: keys, modes, the log and the runbook.

use super::fake_stripe::sign;
use super::gate::Fault::{Reject, Status};
use super::shop::{Shop, assert_reply, listening, send, service};
use super::{CHALLENGED, DECLINED, VISA};
use lock_tests::Postgres;
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, built};
use reqwest::Method;
use serde_json::json;
use std::process::Command;
use std::time::Instant;

const SCHEMA: &str = include_str!("../../../examples/checkout/schema.sql");

/// Returns a function that reads the command's log.
fn log_of(command: &mut Command) -> impl Fn() -> String + use<> {
    let file = tempfile::NamedTempFile::new().unwrap();
    command.stderr(file.reopen().unwrap());
    move || std::fs::read_to_string(&file).unwrap()
}

/// Starts the service with this key or the fake, and returns its log.
async fn start(postgres: &Postgres, key: Option<&str>, starts: bool) -> String {
    let port = ReservedPort::new();
    let mut command = service(postgres, &port);
    if let Some(key) = key {
        command.envs([
            ("STRIPE_API_KEY", key),
            ("STRIPE_API_URL", "http://127.0.0.1:1"),
            ("STRIPE_WEBHOOK_SECRET", "whsec_fake"),
            ("LOCK_NODES", "memory()"),
            ("LOCK_PREFIX", "shop:"),
        ]);
    }
    startup_log(command, starts).await
}

async fn startup_log(mut command: Command, starts: bool) -> String {
    let log = log_of(&mut command);
    if starts {
        listening(command).await;
    } else {
        assert!(
            !Peer::start(command)
                .finish_within(lock_tests::DEADLINE)
                .await
                .0
                .success()
        );
    }
    log()
}

fn advised_sql(log: &str) -> &str {
    log.split_once("run: ").unwrap().1.lines().next().unwrap()
}

#[tokio::test]
async fn a_live_key_is_rejected_with_the_stand_in_login() {
    let postgres = Postgres::start();
    for key in ["sk_live_abc", "rk_live_abc", " sk_live_abc\n", "sk_org_abc"] {
        let log = start(&postgres, Some(key), false).await;
        assert!(
            log.contains("replace `authenticate`") && !log.contains("_abc"),
            "{log}"
        );
    }
    start(&postgres, Some("rk_test_abc"), true).await;
}

#[tokio::test]
async fn a_database_keeps_its_mode_until_an_operator_changes_it() {
    let postgres = Postgres::start();
    start(&postgres, Some("sk_test_abc"), true).await;
    start(&postgres, Some("sk_test_fake"), false).await;
    postgres.query(advised_sql(&start(&postgres, None, false).await));
    start(&postgres, None, true).await;
    start(&postgres, Some("sk_test_abc"), false).await;
}

#[tokio::test]
async fn the_mode_of_an_earlier_database_is_not_guessed() {
    let postgres = Postgres::start();
    postgres.query(SCHEMA);
    postgres
        .query("INSERT INTO orders (customer, product, cents, expires) VALUES (7, 1, 2500, now())");
    assert!(start(&postgres, None, true).await.contains("has no mode"));
    postgres.query(advised_sql(
        &start(&postgres, Some("sk_test_abc"), true).await,
    ));
    start(&postgres, None, false).await;
}

#[tokio::test]
async fn a_migrated_database_without_orders_records_its_mode() {
    let postgres = Postgres::start();
    postgres.query(SCHEMA);
    let setting = |name| postgres.query(&format!("SELECT {name} FROM checkout_settings_v1"));
    start(&postgres, Some("sk_live_abc"), false).await;
    start(&postgres, Some("sk_test_abc"), true).await;
    assert_eq!(setting("mode"), "test");

    let shop = setting("shop");
    postgres.query("UPDATE checkout_settings_v1 SET mode = NULL");
    start(&postgres, None, true).await;
    assert_eq!(setting("mode"), "fake");
    assert_eq!(setting("shop"), shop);
}

#[tokio::test]
async fn the_error_for_a_live_database_does_not_say_how_to_convert_it() {
    let postgres = Postgres::start();
    start(&postgres, None, true).await;
    postgres.query("UPDATE checkout_settings_v1 SET mode = 'live'");
    for key in [None, Some("sk_test_abc")] {
        let log = start(&postgres, key, false).await;
        assert!(log.contains("for live payments"), "{log}");
        assert!(!log.contains("UPDATE"), "{log}");
    }
    assert_eq!(
        postgres.query("SELECT mode FROM checkout_settings_v1"),
        "live"
    );
}

#[tokio::test]
async fn a_role_without_ddl_rights_starts_after_the_advised_sql() {
    let (postgres, port) = (Postgres::start(), ReservedPort::new());
    postgres.query(SCHEMA);
    postgres.query(include_str!(
        "../../../lock-runtime/migrations/lock_claims_v1.sql"
    ));
    postgres.query(
        r#"CREATE USER "my-shop"; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
           GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "my-shop""#,
    );
    let mut url = reqwest::Url::parse(&postgres.url()).unwrap();
    url.set_username("my-shop").unwrap();
    for missing in ["CREATE TABLE", "GRANT"] {
        let start = |starts| {
            let mut command = service(&postgres, &port);
            command.env("DATABASE_URL", url.as_str());
            startup_log(command, starts)
        };
        let log = start(false).await;
        let (_, advice) = log.split_once("the schema's owner: ").expect(&log);
        assert!(advice.starts_with(missing), "{log}");
        postgres.query(advice.split_once("Caused by").unwrap().0);
        start(true).await;
        assert_eq!(
            postgres.query("SELECT mode FROM checkout_settings_v1"),
            "fake"
        );
        postgres.query(r#"REVOKE ALL ON checkout_settings_v1 FROM "my-shop""#);
    }
}

/// The fields follow <https://docs.stripe.com/api/v2/core/event-destinations/event-types>.
fn thin_event(event_type: &str, object_type: &str, url: &str) -> String {
    let event = json!({
        "id": "evt_test_1",
        "object": "v2.core.event",
        "type": event_type,
        "context": null,
        "created": "2026-12-17T10:00:00.000Z",
        "livemode": false,
        "related_object": {"id": url.rsplit('/').next(), "type": object_type, "url": url},
    });
    event.to_string()
}

#[tokio::test]
async fn a_thin_event_is_rejected_with_a_warning_that_asks_for_snapshot_events() {
    let (postgres, port) = (Postgres::start(), ReservedPort::new());
    let mut command = service(&postgres, &port);
    let log = log_of(&mut command);
    let _service = listening(command).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let deliver = |event: &str, signature: String| {
        let request = client.post(format!("http://{}/webhook", port.address()));
        send(
            request
                .header("stripe-signature", signature)
                .body(event.to_owned()),
        )
    };
    let ping = thin_event(
        "v2.core.event_destination.ping",
        "v2.core.event_destination",
        "/v2/core/event_destinations/ed_1",
    );
    assert_eq!(deliver(&ping, sign(&ping)).await.0, 200);

    // The rate limit on warnings about signatures must not hide the one about thin events.
    let event = thin_event(
        "v1.payment_intent.succeeded",
        "payment_intent",
        "/v1/payment_intents/pi_1",
    );
    assert_eq!(deliver(&event, sign("another body")).await.0, 400);
    assert!(!log().contains("snapshot events"), "{}", log());
    let (status, body) = deliver(&event, sign(&event)).await;
    assert_eq!(status, 400);
    assert!(body.as_str().unwrap().contains("snapshot events"), "{body}");
    let is_warning =
        |line: &str| line.contains("webhook rejected") && line.contains("snapshot events");
    assert!(log().lines().any(is_warning), "{}", log());
}

#[tokio::test]
async fn failures_are_logged_without_secrets() {
    let (shop, [mut first, _second, _third]) = Shop::start().await;
    first.kill();
    let mut command = shop.command(0);
    command.envs([
        ("STRIPE_API_KEY", "sk_test_fake\n"),
        ("STRIPE_WEBHOOK_SECRET", " whsec_fake\r\n"),
    ]);
    let log = log_of(&mut command);
    let _first = listening(command).await;
    let (paid, canceled) = (shop.place().await, shop.place().await);
    shop.stripe.plan(paid, "create", Status(401));
    assert_eq!(shop.pay(0, paid, VISA).await.0, 502);
    assert!(log().contains("Stripe rejected STRIPE_API_KEY"));
    assert_eq!(shop.pay(0, paid, VISA).await.0, 200);
    assert_eq!(shop.pay(0, canceled, DECLINED).await.0, 402);
    shop.audit().await;
    let ours = shop.stripe.intents(paid).await.remove(0);
    for (intent, errors) in [
        (ours.clone(), 0),
        (
            json!({"id": "pi_1", "metadata": {"shop": "another", "order": "1"}}),
            0,
        ),
        (json!({"id": "pi_2", "metadata": ours["metadata"]}), 1),
        (shop.stripe.intents(canceled).await.remove(0), 2),
    ] {
        assert_eq!(shop.succeeded(0, intent).await.0, 200);
        assert_eq!(log().matches("canceled or unknown order").count(), errors);
    }
    let started = Instant::now();
    for _ in 0..10 {
        send(shop.request(0, Method::POST, "/webhook").body("{}")).await;
    }
    let warnings = log().matches("webhook rejected").count() as u64;
    assert!((1..=2 + started.elapsed().as_secs() / 60).contains(&warnings));
    assert!(!log().contains("_fake"), "{}", log());
}

#[tokio::test]
async fn replicas_share_a_fake_and_only_an_operator_closes_an_order_that_it_has_forgotten() {
    let (shop, replicas) = Shop::start().await;
    drop(replicas);
    let port = ReservedPort::new();
    let replica = |number| {
        let mut command = shop.command(number);
        for name in ["STRIPE_API_URL", "STRIPE_API_KEY", "STRIPE_WEBHOOK_SECRET"] {
            command.env_remove(name);
        }
        command.env("FAKE_STRIPE", port.address().port().to_string());
        listening(command)
    };
    let (first, _second) = (replica(0).await, replica(2).await);
    let order = shop.place().await;
    assert_reply(&shop.pay(0, order, CHALLENGED).await, 202, "authenticate");
    assert_reply(&shop.read(2, order).await, 200, "authenticate");

    drop(first);
    let _first = replica(0).await;
    let stored = || shop.postgres.query("SELECT state, intent FROM orders");
    let before = stored();
    assert_eq!(shop.pay(2, order, VISA).await.0, 502);
    shop.expire(order).await;
    assert_eq!(shop.pay(2, order, VISA).await.0, 502);
    assert_eq!(stored(), before);
    let (_, section) = include_str!("../../../deploy/runbook.md")
        .split_once("### CheckoutOrdersOverdue")
        .unwrap();
    let sql = &section.split("```").nth(1).unwrap()["sql".len()..];
    shop.sql(&sql.replace("42", &order.to_string()).repeat(2))
        .await;
    assert_eq!(shop.state(order).await, "canceled");
    shop.audit().await;
}

#[test]
fn the_tests_of_the_copy_pass_and_leave_existing_tables_alone() {
    let postgres = Postgres::start();
    postgres.query(SCHEMA);
    let state = || {
        postgres.query("SELECT stock, (SELECT count(*) FROM orders), (SELECT count(*) FROM pg_tables) FROM products")
    };
    let before = state();
    let output = built(&["checkout-tests"])
        .env_clear()
        .env("DATABASE_URL", postgres.url())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stdout);
    assert!(output.contains("ok. 10 passed"), "{output}");
    assert_eq!(state(), before);
}

#[tokio::test]
async fn a_rejected_request_is_an_error_with_stripes_reason() {
    let (shop, [mut first, _second, _third]) = Shop::start().await;
    first.kill();
    let mut command = shop.command(0);
    let log = log_of(&mut command);
    let _first = listening(command).await;
    let errors = |reason: &str| {
        let is_error = |line: &&str| line.contains("ERROR") && line.contains(reason);
        log().lines().filter(is_error).count()
    };

    for (kind, fault, reason) in [
        ("create", Reject("parameter_unknown"), "parameter_unknown"),
        ("confirm", Reject("testmode_charges_only"), "testmode"),
        ("confirm", Status(400), "invalid_request_error"),
    ] {
        let order = shop.place().await;
        shop.stripe.plan(order, kind, fault);
        shop.pay(0, order, VISA).await;
        assert_eq!(errors(reason), 1, "{}", log());
    }

    // A declined card and an order that was paid in the meantime are no errors.
    let order = shop.place().await;
    shop.pay(0, order, DECLINED).await;
    let was_paid = Reject("payment_intent_unexpected_state");
    shop.stripe.plan(order, "confirm", was_paid);
    shop.pay(0, order, VISA).await;
    assert_eq!(errors(""), 3, "{}", log());
}
