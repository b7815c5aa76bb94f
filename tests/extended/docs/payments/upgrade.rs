//! The card recipe finishes the payments that its earlier versions have left in users' tables and in Redis.

use super::{assert_charged_but_not_booked, assert_retries};
use crate::point_of_no_return::provider::id;
use crate::point_of_no_return::service::Backend;
use lock_tests::{DEADLINE, eventually};

const EARLIER_TABLES: &str = "CREATE TABLE bookings (id text PRIMARY KEY, customer bigint NOT NULL, cents bigint NOT NULL, outcome text NOT NULL)";

/// Turns the open attempts of the recipe of 0.1.1 into markers without a request hash.
const MARK_ATTEMPTS: &str = "
    INSERT INTO lock_claims_v1 (key, owner, receipt, receipt_ends_ms, expires_ms)
    SELECT convert_to('pay:' || id, 'UTF8'), 'none', '1 mark - 31536000000 -', ends, ends
    FROM open_attempts, CAST(extract(epoch FROM began) * 1000 + 31536000000 AS bigint) AS ends";

/// Turns the bookings of the recipes of 0.1.1 and 0.1.2 into today's tables.
const MIGRATE_BOOKINGS: &str = "
    ALTER TABLE bookings RENAME TO payments;
    ALTER TABLE payments ALTER outcome DROP NOT NULL,
        ADD created timestamptz NOT NULL DEFAULT now(), ADD due timestamptz NOT NULL DEFAULT now();
    CREATE INDEX open_payments ON payments (due) WHERE outcome IS NULL;
    CREATE TABLE wallets (customer bigint PRIMARY KEY, cents bigint NOT NULL)";

/// The processes of 0.1.1 are stopped. They have left attempts and bookings, and Redis has forgotten them.
#[tokio::test]
async fn the_marks_of_migrated_attempts_are_never_given_up() {
    let backend = Backend::with_tables(1, EARLIER_TABLES).await;
    let (postgres, service) = (&backend.postgres, backend.service("axum"));
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres.query("CREATE TABLE attempts (id text PRIMARY KEY, request text NOT NULL, began timestamptz NOT NULL)");
    postgres.query("CREATE VIEW open_attempts AS SELECT * FROM attempts WHERE id NOT IN (SELECT id FROM bookings)");
    let payments = [
        ("2:young", 1, 200),
        ("2:old", 7, 500),
        ("3:open", 1, 500),
        ("3:booked", 30, 200),
    ];
    for (payment, hours, _) in payments {
        postgres.query(&format!(
            "INSERT INTO attempts VALUES ('{}', '', now() - interval '{hours}h')",
            id(payment)
        ));
    }
    postgres.query(&format!(
        r#"INSERT INTO bookings VALUES ('{}', 3, 500, '{{"charge":7}}')"#,
        id("3:booked")
    ));
    postgres.query(MARK_ATTEMPTS);
    postgres.query(MIGRATE_BOOKINGS);
    let _process = service.start().await;
    assert_eq!(service.status("3:booked", 900).await, Some(422));
    // The second time, each row is old enough to be given up.
    for minutes in [0, 2] {
        backend.let_minutes_pass(minutes).await;
        for (payment, _, status) in payments {
            assert_eq!(service.retry(payment).await.unwrap().0, status, "{payment}");
            let charges = backend.provider.charges(payment).len();
            assert_eq!(charges, usize::from(payment == "2:young"), "{payment}");
        }
        assert_eq!(backend.in_doubt().await.len(), 2);
    }
}

#[tokio::test]
async fn a_charge_from_before_the_upgrade_is_not_booked_with_another_amount() {
    let backend = Backend::start(1).await;
    let (postgres, service) = (&backend.postgres, backend.service("axum"));
    let _process = service.start().await;
    for payment in ["2:a", "3:a"] {
        backend.provider.lose_answers(true);
        assert_charged_but_not_booked(&backend, &service, payment).await;
        backend.provider.lose_answers(false);
        postgres.query("DELETE FROM payments WHERE outcome IS NULL");
        postgres.query("UPDATE lock_claims_v1 SET receipt = '1 mark - 31536000000 -' WHERE substr(receipt, 1, 6) = '1 mark'");
        assert_eq!(service.status(payment, 900).await, Some(422));
        assert_eq!(backend.booking(payment).await, None);
    }
}

/// The row is open, but no call has copied the mark into the table yet.
#[tokio::test]
async fn a_mark_in_redis_is_never_given_up() {
    let backend = Backend::start(1).await;
    let (postgres, service) = (&backend.postgres, backend.service("axum"));
    let _process = service.start().await;
    let lock = backend
        .fleet
        .patient_manager()
        .await
        .lock(format!("pay:{}", id("3:a")));
    let marks = lock
        .remember(crate::point_of_no_return::HOUR)
        .run(|lease| async move {
            lease.point_of_no_return().await.unwrap();
            Err::<(), ()>(())
        });
    marks.await.unwrap().unwrap_err();
    postgres.query(&format!(
        "INSERT INTO payments VALUES ('{}', 3, 500, NULL, now() - interval '1h')",
        id("3:a")
    ));
    let copies = "SELECT count(*) FROM lock_claims_v1 WHERE substr(receipt, 1, 8) = '1 mark -'";
    eventually(4 * DEADLINE, "the job copies the mark", || {
        postgres.query(copies) == "1"
    })
    .await;
    for _ in 0..2 {
        assert_eq!(service.retry("3:a").await.unwrap().0, 500);
        backend.expire("*lock-doubt");
    }
    assert_eq!(backend.booking("3:a").await, None);
}

mod together {
    use super::*;
    use crate::point_of_no_return::service::Service;

    #[tokio::test]
    async fn the_recipe_of_the_last_release_and_this_one_finish_the_payments_of_each_other() {
        let backend = Backend::start(1).await;
        let (old, new) = (backend.service("released"), backend.service("axum"));
        let _processes = (old.start().await, new.start().await);
        backend.provider.lose_answers(true);
        for (service, payments) in [(&old, ["2:old", "3:old"]), (&new, ["2:new", "3:new"])] {
            for payment in payments {
                assert_charged_but_not_booked(&backend, service, payment).await;
            }
        }
        backend.provider.lose_answers(false);
        assert_both_finish(&backend, &old, &new).await;
    }

    async fn assert_both_finish(backend: &Backend, old: &Service, new: &Service) {
        for service in [new, old] {
            assert_retries(backend, service, &["2:old", "3:old", "2:new", "3:new"]).await;
        }
        for payment in (0..40).map(|key| format!("{}:{key}", 2 + key % 2)) {
            let (first, second) = tokio::join!(old.pay(&payment, 500), new.pay(&payment, 500));
            assert_retries(backend, new, &[&payment]).await;
            for answer in [first, second]
                .into_iter()
                .flatten()
                .filter(|it| it.0 == 200)
            {
                backend.assert_paid_once(&payment, Some(answer)).await;
            }
        }
    }
}
