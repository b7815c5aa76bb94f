//! The recipe for a job that must not be retried sends no mail twice, and reports every mail that may be missing.

mod replica;
mod service;

use lock_tests::{DEADLINE, Disk};
use service::Service;

const RECIPIENTS: i64 = 40;
const HOUR: u64 = 3600;

/// 09:00 in Berlin on 15 January 2025, the day in the documented SQL.
const DUE: u64 = 1_736_928_000;

const SUCCESS: &str = "job succeeded";
const ONE_UNCONFIRMED: &str = "unconfirmed claims for 2025-01-15: 1;";

#[tokio::test]
async fn moving_the_schedule_to_a_later_time_sends_nothing_twice() {
    let mut service = Service::start().await;
    let early = service.replica("early_mailing", DUE - 8 * HOUR - HOUR / 2);
    service.finish(early, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
    service.run(DUE, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
}

#[tokio::test]
async fn a_rolling_restart_leaves_no_claim_and_no_error() {
    let mut service = Service::start().await;
    service.grace = 4 * DEADLINE;
    let mut running = service.replica("mailing", DUE);
    for recipient in [5, 17, 23] {
        service.accept_until(&mut running, recipient).await;
        let mut next = service.replica("mailing", DUE);
        service.until_standing_by(&mut next).await;
        service.stop_during(running, recipient).await;
        running = next;
    }
    service.finish(running, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
    assert_eq!(service.unconfirmed(), [] as [i64; 0]);
    let log = &service.log;
    assert_eq!(log.matches("stopped before recipient").count(), 3, "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}

#[tokio::test]
async fn a_provider_that_refuses_connections_strands_no_recipient() {
    let mut service = Service::start().await;
    for _ in 0..3 {
        let mut replica = service.replica("mailing", DUE);
        for recipient in 11..=13 {
            service.accept_until(&mut replica, recipient).await;
            replica.write_line("refused");
        }
        service.finish(replica, "three mails in a row").await;
        assert_eq!(service.unconfirmed(), [] as [i64; 0]);
    }
    service.run(DUE, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
}

#[tokio::test]
async fn one_refused_connection_fails_the_job_until_that_mail_is_sent() {
    let mut service = Service::start().await;
    let mut replica = service.replica("mailing", DUE);
    service.accept_until(&mut replica, 11).await;
    replica.write_line("refused");
    service.finish(replica, "to send for 2025-01-15: 1").await;
    service.run(DUE, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
}

#[tokio::test]
async fn a_run_does_not_withdraw_the_claim_of_another_run() {
    let mut service = Service::start().await;
    let mut replica = service.replica("mailing", DUE);
    service.accept_until(&mut replica, 11).await;
    let claim_again = "UPDATE mail_claims SET claimed_at = now() WHERE recipient = 11";
    service.postgres.query(claim_again);
    replica.write_line("refused");
    service.finish(replica, ONE_UNCONFIRMED).await;
    assert_eq!(service.unconfirmed(), [11]);
}

#[tokio::test]
async fn a_mail_that_outlasts_the_grace_period_leaves_one_claim() {
    let mut service = Service::start().await;
    let mut old = service.replica("mailing", DUE);
    service.accept_until(&mut old, 17).await;
    let new = service.replica("mailing", DUE);
    // The provider accepts this mail, but the grace period ends before it responds.
    service.delivered.push(17);
    old.terminate();
    assert!(old.finish().await.0.success());
    service.finish(new, ONE_UNCONFIRMED).await;
    service.assert_delivered_once_except(&[]);
    assert_eq!(service.unconfirmed(), [17]);

    service.run_printed_sql("UPDATE mail_claims");
    service.run(DUE, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
}

#[tokio::test]
async fn each_sigkill_leaves_one_claim_for_an_operator_to_resolve() {
    let mut service = Service::start().await;
    for recipient in [17, 23] {
        let mut replica = service.replica("mailing", DUE);
        service.accept_until(&mut replica, recipient).await;
        replica.kill();
        // This saves waiting for the TTL.
        let _: i64 = service.fleet.servers()[0].command(&["PEXPIRE", "cron:mailing", "1"]);
    }
    // Only the first of the two interrupted requests reached the provider.
    service.delivered.push(17);
    service.run(DUE, "claims for 2025-01-15: 2;").await;
    service.assert_delivered_once_except(&[23]);
    assert_eq!(service.unconfirmed(), [17, 23]);

    service.run_printed_sql("UPDATE mail_claims");
    service.run_printed_sql("DELETE FROM mail_claims");
    let operator = service.fleet.patient_manager().await;
    operator.request_run("cron:mailing").await.unwrap();
    // The requested run starts after midnight, but belongs to the day of its due time.
    service.run(DUE + 20 * HOUR, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
    assert_eq!(service.unconfirmed(), [] as [i64; 0]);
}

#[tokio::test]
async fn a_redis_outage_with_data_loss_leaves_one_unconfirmed_claim() {
    let mut service = Service::start().await;
    let mut replica = service.replica("mailing", DUE);
    service.accept_until(&mut replica, 17).await;
    service.fleet.servers()[0].kill();
    service.finish(replica, "job failed").await;
    service.fleet.servers()[0].restart(Disk::Lose).await;
    service.run(DUE, ONE_UNCONFIRMED).await;
    service.assert_delivered_once_except(&[17]);
    assert_eq!(service.unconfirmed(), [17]);
}

#[tokio::test]
async fn a_provider_outage_uses_three_claims_per_attempt() {
    let mut service = Service::start().await;
    for recipients in [11..=13, 14..=16] {
        let mut replica = service.replica("mailing", DUE);
        for recipient in recipients {
            service.accept_until(&mut replica, recipient).await;
            replica.write_line("unavailable");
        }
        service.finish(replica, "three mails in a row").await;
    }
    service.run(DUE, "claims for 2025-01-15: 6;").await;
    let failed = [11, 12, 13, 14, 15, 16];
    service.assert_delivered_once_except(&failed);
    assert_eq!(service.unconfirmed(), failed);
}

#[tokio::test]
async fn scattered_failures_affect_neither_other_recipients_nor_the_next_day() {
    let mut service = Service::start().await;
    let mut replica = service.replica("mailing", DUE);
    let failed = [3, 4, 6, 7];
    for recipient in failed {
        service.accept_until(&mut replica, recipient).await;
        replica.write_line(if recipient == 6 { "panic" } else { "timeout" });
    }
    service.finish(replica, "claims for 2025-01-15: 4;").await;
    service.assert_delivered_once_except(&failed);
    assert!(service.log.contains("sending failed: timeout recipient=3"));

    service.delivered.clear();
    service.run(DUE + 24 * HOUR, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
    assert_eq!(service.unconfirmed(), failed);
}

#[tokio::test]
async fn a_failed_claim_fails_the_job_without_sending() {
    let mut service = Service::start().await;
    let reject = "ALTER TABLE mail_claims ADD CONSTRAINT injected_fault CHECK (recipient <> 3)";
    service.postgres.query(reject);
    service.run(DUE, "injected_fault").await;
    assert_eq!(service.delivered, [1, 2]);

    let repair = "ALTER TABLE mail_claims DROP CONSTRAINT injected_fault";
    service.postgres.query(repair);
    service.run(DUE, SUCCESS).await;
    service.assert_delivered_once_except(&[]);
}

#[tokio::test]
async fn a_mail_whose_confirmation_fails_is_not_sent_again() {
    let mut service = Service::start().await;
    let reject = "ALTER TABLE mail_claims ADD CONSTRAINT injected_fault CHECK (recipient <> 3 OR sent_at IS NULL)";
    service.postgres.query(reject);
    service.run(DUE, "injected_fault").await;
    service.run(DUE, ONE_UNCONFIRMED).await;
    service.assert_delivered_once_except(&[]);
    assert_eq!(service.unconfirmed(), [3]);
}
