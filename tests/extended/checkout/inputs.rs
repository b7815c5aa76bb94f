//! Requests, signatures and settings, valid or not.

use super::fake_stripe::sign;
use super::shop::{Shop, send, service};
use super::{CHALLENGED, VISA, signature};
use futures_util::future::join_all;
use lock_tests::port::ReservedPort;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Postgres, eventually};
use reqwest::Method;
use serde_json::json;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

#[tokio::test]
async fn bad_input_gets_a_4xx_and_changes_nothing() {
    let (shop, _replicas) = Shop::start().await;
    assert_eq!(shop.pay(0, shop.place().await, CHALLENGED).await.0, 202);
    let visa = r#"{"payment_method": "pm_card_visa"}"#;
    let long = format!(r#"{{"payment_method": "pm_{}"}}"#, "x".repeat(253));
    for (token, path, body, status, hint) in [
        ("nobody", "/orders", r#"{"product": 1}"#, 401, "Bearer"),
        ("7", "/orders", r#"{"product": 2}"#, 404, "product"),
        (
            "7",
            "/orders",
            r#"{"product": 1, "cents": 50}"#,
            422,
            "cents",
        ),
        ("7", "/orders", "{", 400, "JSON"),
        ("7", "/orders/1/pay", "{}", 422, "payment_method"),
        (
            "7",
            "/orders/1/pay",
            r#"{"payment_method": ""}"#,
            422,
            "pm_",
        ),
        (
            "7",
            "/orders/1/pay",
            r#"{"confirmation_token": "pm_1"}"#,
            422,
            "ctoken_",
        ),
        (
            "7",
            "/orders/1/pay",
            r#"{"confirmation_token": "ctoken_1", "payment_method": "pm_1"}"#,
            422,
            "either",
        ),
        ("7", "/orders/1/pay", &long, 422, "pm_"),
        ("7", "/orders/x/pay", visa, 400, "`x`"),
        ("7", "/orders/2/pay", visa, 404, "no such order"),
        ("8", "/orders/1/pay", visa, 404, "no such order"),
        ("8", "/orders/1", "", 404, "no such order"),
    ] {
        let method = if body.is_empty() {
            Method::GET
        } else {
            Method::POST
        };
        let request = shop.request(1, method, path).bearer_auth(token);
        let request = request.header("content-type", "application/json");
        let reply = send(request.body(body.to_owned())).await;
        assert_eq!(reply.0, status, "{path} {body}: {reply:?}");
        assert!(reply.1.as_str().unwrap().contains(hint), "{reply:?}");
    }
    assert_eq!(shop.count("orders").await, 1);
    assert_eq!(shop.stripe.count(1, "confirm"), 1);

    for (signed, body, status) in [("{}", "{}", 200), ("{}", "{ }", 400), ("{", "{", 400)] {
        let request = shop.request(1, Method::POST, "/webhook").body(body);
        let reply = send(request.header("stripe-signature", sign(signed))).await;
        assert_eq!(reply.0, status, "{body}");
    }
    let unsigned = shop.request(1, Method::POST, "/webhook").body("{}");
    assert_eq!(send(unsigned).await.0, 400);
    shop.audit().await;
}

#[tokio::test]
async fn the_last_item_is_sold_once_at_the_price_of_its_order() {
    let (shop, _replicas) = Shop::start().await;
    shop.sql("UPDATE products SET stock = 1").await;
    let requests = (0..6).map(|number| {
        let request = shop.request(number % 3, Method::POST, "/orders");
        send(request.bearer_auth(7).json(&json!({"product": 1})))
    });
    let mut replies = join_all(requests).await;
    replies.sort_by_key(|reply| reply.0);
    let statuses: Vec<_> = replies.iter().map(|reply| reply.0).collect();
    assert_eq!(statuses, [201, 409, 409, 409, 409, 409]);
    shop.sql("UPDATE products SET cents = 9900").await;
    let order = replies[0].1["id"].as_i64().unwrap();
    assert_eq!(shop.pay(0, order, VISA).await.0, 200);
    assert_eq!(shop.stripe.intents(order).await[0]["amount_received"], 2500);
}

/// The signature was computed with Stripe's Python library, version 10.12.0.
#[test]
fn a_signature_is_verified_as_stripe_computes_it() {
    let good = "c89214b5b5da833daed6f0b8c5bb6bd58cea9022bd80ccc78230f3942d632925";
    let is_valid = |secret, header: &str, age: u64| {
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000 + age);
        signature::is_valid(
            secret,
            &header.replace("GOOD", good),
            br#"{"id":"evt_1"}"#,
            now,
        )
    };
    assert!(is_valid("whsec_test", "t=1700000000,v1=GOOD", 300));
    assert!(is_valid(
        "whsec_test",
        "t=1700000000,v1=00,v1=GOOD,v0=00",
        0
    ));
    assert!(!is_valid("whsec_test", "t=1700000000,v1=GOOD", 301));
    assert!(!is_valid("whsec_other", "t=1700000000,v1=GOOD", 0));
    for header in [
        "",
        "v1=GOOD",
        "t=1700000001,v1=GOOD",
        "t=1700000000,v0=GOOD",
        "t=1700000000,v1=",
    ] {
        assert!(!is_valid("whsec_test", header, 0), "{header}");
    }
}

/// Each `curl` command is followed by a comment with its output, in which `…` stands for an id.
#[tokio::test]
async fn the_commands_of_the_readme_work_with_only_a_database() {
    let (postgres, port) = (Postgres::start(), ReservedPort::new());
    let mut process = Peer::start(service(&postgres, &port));
    process.line().await;
    let readme = include_str!("../../../examples/checkout/README.md");
    let readme = readme.replace("127.0.0.1:8080", &port.address().to_string());
    let (mut secret, mut checked) = (String::new(), 0);
    for (command, comment) in readme.lines().zip(readme.lines().skip(1)) {
        if !command.starts_with("curl") {
            continue;
        }
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).env("no_proxy", "*");
        let output = shell.env("CLIENT_SECRET", &secret).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        for part in comment.strip_prefix("# ").unwrap().split('…') {
            assert!(output.contains(part), "{command}: {output}");
        }
        let reply: serde_json::Value = serde_json::from_str(&output).unwrap();
        reply["client_secret"]
            .as_str()
            .unwrap_or_default()
            .clone_into(&mut secret);
        checked += 1;
        if command.contains("/fake/3ds/") {
            let is_shipped = || postgres.query("SELECT count(*) FROM shipments") == "1";
            eventually(DEADLINE, "the webhook arrives", is_shipped).await;
        }
    }
    assert_eq!(checked, 5);
    process.terminate();
    assert!(process.finish().await.0.success());
}

#[test]
fn an_unsafe_or_incomplete_setup_does_not_start() {
    let (postgres, port) = (Postgres::start(), ReservedPort::new());
    let (url, key) = (
        ("STRIPE_API_URL", "http://127.0.0.1:1"),
        ("STRIPE_API_KEY", "sk_test_fake"),
    );
    let nodes = ("LOCK_NODES", "memory()");
    for (variables, hint) in [
        (vec![("DATABASE_URL", "")], "DATABASE_URL"),
        (vec![("LISTEN", "0.0.0.0:0")], "set STRIPE_API_KEY"),
        (
            vec![("STRIPE_WEBHOOK_SECRET", "whsec_fake"), nodes],
            "STRIPE_API_KEY",
        ),
        (vec![("FAKE_STRIPE", "1")], "LOCK_NODES"),
        (vec![("FAKE_STRIPE", "yes"), nodes], "must be a port"),
        (vec![url, key], "LOCK_NODES"),
        (vec![url, key, nodes], "STRIPE_WEBHOOK_SECRET"),
        (vec![url, ("STRIPE_API_KEY", ""), nodes], "STRIPE_API_KEY"),
    ] {
        let output = service(&postgres, &port)
            .env("LOCK_PREFIX", "shop:")
            .envs(variables)
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        let (_, error) = error.split_once("Error: ").unwrap();
        assert!(!output.status.success() && error.contains(hint), "{error}");
    }
}
