//! The printed cart sells no seat twice, in several processes on one Redis server.

use super::{block, replica};
use crate::transactions::*;
use futures_util::future::join_all;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Fleet};
use std::time::Instant;

const TICKETS: &str =
    "SELECT string_agg(seat || ':' || customer, ' ' ORDER BY seat, customer) FROM tickets";

async fn theatre() -> (Fleet, Postgres, PgPool) {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/guide/payments.md");
    postgres.query(block(page, "## Buy a cart", "sql"));
    // The printed primary key would hide a missing lock.
    postgres.query("ALTER TABLE tickets DROP CONSTRAINT tickets_pkey");
    (Fleet::start(1), postgres, db)
}

/// Retries an error, as a client does.
pub(super) async fn buy(office: &mut Peer, cart: &str) -> String {
    let deadline = Instant::now() + 2 * DEADLINE;
    loop {
        office.write_line(cart);
        let outcome = office.line().await;
        if !outcome.starts_with("failed") {
            return outcome;
        }
        assert!(Instant::now() < deadline, "{cart}: {outcome}");
    }
}

/// Each purchase will wait between its check and its write, until the returned transaction ends.
async fn close_gate(db: &PgPool) -> sqlx::PgTransaction<'static> {
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::raw_sql("LOCK tickets IN SHARE MODE");
    close.execute(&mut *gate).await.unwrap();
    gate
}

#[tokio::test]
async fn without_the_loop_two_carts_get_one_seat() {
    let (fleet, postgres, db) = theatre().await;
    let [mut one, mut other] = [(); 2].map(|()| replica(&fleet, &postgres, &["carts", "control"]));
    let gate = close_gate(&db).await;
    tokio::join!(
        buy(&mut one, "1 1 5 6"),
        buy(&mut other, "2 1 6 7"),
        async {
            until(&postgres, WAITING, "2").await;
            gate.rollback().await.unwrap();
        }
    );
    assert_eq!(postgres.query(TICKETS), "5:1 6:1 6:2 7:2");
}

#[tokio::test]
async fn only_a_cart_with_a_shared_seat_waits_and_is_declined() {
    let (fleet, postgres, db) = theatre().await;
    let [mut first, mut apart, mut late] = [(); 3].map(|()| replica(&fleet, &postgres, &["carts"]));
    let gate = close_gate(&db).await;
    let (sold, also_sold, ()) = tokio::join!(
        buy(&mut first, "1 1 5 6"),
        buy(&mut apart, "2 1 8 9"),
        async {
            until(&postgres, WAITING, "2").await;
            late.write_line("3 1 6 7");
            let refusal = late.line().await;
            assert!(refusal.contains("`seat:1:6`"), "{refusal}");
            gate.rollback().await.unwrap();
        }
    );
    assert_eq!([sold, also_sold], ["sold"; 2]);
    assert_eq!(buy(&mut late, "3 1 6 7").await, "taken 6");

    // A retry keeps its decline after a refund, whereas a new request gets the seat.
    postgres.query("DELETE FROM tickets WHERE seat = 6");
    assert_eq!(buy(&mut first, "3 1 7 6").await, "taken 6");
    assert_eq!(buy(&mut first, "3 2 7 6").await, "sold");
    assert_eq!(postgres.query(TICKETS), "5:1 6:3 7:3 8:2 9:2");
}

#[tokio::test]
async fn after_a_kill_the_retry_buys_the_whole_cart_once() {
    let (fleet, postgres, db) = theatre().await;
    let [mut killed, mut other] = [(); 2].map(|()| replica(&fleet, &postgres, &["carts"]));
    let gate = close_gate(&db).await;
    killed.write_line("1 1 5 6 7");
    until(&postgres, WAITING, "1").await;
    killed.kill();
    gate.rollback().await.unwrap();

    for cart in ["1 1 5 6 7", "1 1 7 6 5 5"] {
        assert_eq!(buy(&mut other, cart).await, "sold");
    }
    assert_eq!(postgres.query(TICKETS), "5:1 6:1 7:1");
}

#[tokio::test]
async fn a_rush_of_overlapping_carts_sells_each_seat_once() {
    let (fleet, postgres, _db) = theatre().await;
    let mut offices = [(); 4].map(|()| replica(&fleet, &postgres, &["carts"]));
    let mut sold = 0;
    for round in 0..20 {
        // Each cart shares a seat with the next one.
        let carts = [0, 1, 2, 3].map(|customer| {
            let first = round * 10 + customer * 2;
            format!("{customer} {round} {first} {} {}", first + 1, first + 2)
        });
        let calls = offices.iter_mut().zip(&carts);
        let outcomes = join_all(calls.map(|(office, cart)| buy(office, cart))).await;
        let retries = offices.iter_mut().rev().zip(&carts);
        let replayed = join_all(retries.map(|(office, cart)| buy(office, cart))).await;
        assert_eq!(outcomes, replayed);
        sold += 3 * outcomes.iter().filter(|it| *it == "sold").count();
    }

    assert_eq!(sold, 20 * 2 * 3);
    let seats = postgres.query("SELECT count(*), count(DISTINCT seat) FROM tickets");
    assert_eq!(seats, format!("{sold}|{sold}"));
}
