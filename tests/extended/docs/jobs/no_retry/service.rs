//! Starts the servers and replicas of a mailing service, and acts as its mail provider and operator.

use super::{RECIPIENTS, replica};
use lock_tests::processes::Peer;
use lock_tests::{Fleet, Postgres};
use std::process::Command;
use std::time::Duration;

const PAGE: &str = include_str!("../../../../../docs/recipes/mailing.md");

/// Set only in a replica, to the name of its job.
const JOB: &str = "LOCK_TEST_MAILING_JOB";

/// Any one test that begins with [`Service::start`].
const ENTRY_POINT: &str = "no_retry::a_rolling_restart_leaves_no_claim_and_no_error";

pub(super) struct Service {
    pub(super) fleet: Fleet,
    pub(super) postgres: Postgres,
    /// The recipient of every mail that the provider has accepted.
    pub(super) delivered: Vec<i64>,
    /// The output of all replicas, as far as it has been read.
    pub(super) log: String,
    /// The grace period of the replicas that start from now on.
    pub(super) grace: Duration,
}

impl Service {
    /// Replicas are copies of the test binary. In those processes, this runs the job and never returns.
    pub(super) async fn start() -> Self {
        if let Ok(job) = std::env::var(JOB) {
            replica::run(&job).await.unwrap();
            std::process::exit(0);
        }
        let service = Self {
            fleet: Fleet::start(1),
            postgres: Postgres::start(),
            delivered: Vec::new(),
            log: String::new(),
            grace: Duration::from_millis(100),
        };
        service.postgres.query(&format!(
            "CREATE TABLE recipients AS SELECT generate_series(1, {RECIPIENTS})::bigint AS id"
        ));
        service.run_printed_sql("CREATE TABLE mail_claims");
        service
    }

    pub(super) fn replica(&self, job: &str, now: u64) -> Peer {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--nocapture", "--quiet", ENTRY_POINT])
            .env(JOB, job)
            .env("NOW", now.to_string())
            .env("GRACE_MS", self.grace.as_millis().to_string())
            .env("LOCK_NODES", self.fleet.lock_nodes())
            .env("DATABASE_URL", self.postgres.url());
        Peer::start(command)
    }

    /// Runs the SQL block in the docs that begins with `start`.
    pub(super) fn run_printed_sql(&self, start: &str) -> String {
        let blocks = PAGE.split("```");
        let mut statements = blocks.filter_map(|block| block.strip_prefix("sql\n"));
        let statement = statements.find(|sql| sql.trim_start().starts_with(start));
        self.postgres.query(statement.expect(start))
    }

    pub(super) fn unconfirmed(&self) -> Vec<i64> {
        let rows = self.run_printed_sql("SELECT day, recipient");
        let recipients = rows.lines().map(|row| row.split('|').nth(1).unwrap());
        recipients.map(|id| id.parse().unwrap()).collect()
    }

    /// Accepts mails until the replica sends to `recipient`, and leaves that request pending.
    pub(super) async fn accept_until(&mut self, replica: &mut Peer, recipient: i64) {
        let line = self.serve(replica, Some(recipient)).await;
        assert_eq!(line, format!("send {recipient}"));
    }

    /// Accepts mails until the run ends, and checks the log line that reports its outcome.
    pub(super) async fn finish(&mut self, mut replica: Peer, outcome: &str) {
        let line = self.serve(&mut replica, None).await;
        assert!(line.contains(outcome), "{line}\n{:?}", self.delivered);
        replica.terminate();
        assert!(replica.finish().await.0.success());
    }

    /// Sends `SIGTERM` during the mail to `recipient`, accepts that mail, and waits for the replica to exit.
    pub(super) async fn stop_during(&mut self, mut replica: Peer, recipient: i64) {
        replica.terminate();
        while replica.line().await != "shutting down" {}
        self.delivered.push(recipient);
        replica.write_line("accepted");
        let (status, lines) = replica.finish().await;
        assert!(status.success(), "{lines:?}");
        self.log += &(lines.join("\n") + "\n");
    }

    /// Waits until a replica that has found the job busy stands by.
    pub(super) async fn until_standing_by(&mut self, replica: &mut Peer) {
        let mut line = String::new();
        while !line.contains("job scheduled") {
            line = replica.line().await;
            self.log.extend([&line, "\n"]);
        }
    }

    /// Runs the recipe once, on a new replica.
    pub(super) async fn run(&mut self, now: u64, outcome: &str) {
        self.finish(self.replica("mailing", now), outcome).await;
    }

    /// Checks that the `missing` recipients got no mail, and all others exactly one.
    #[track_caller]
    pub(super) fn assert_delivered_once_except(&self, missing: &[i64]) {
        let mut delivered = self.delivered.clone();
        delivered.sort_unstable();
        let expected = (1..=RECIPIENTS).filter(|id| !missing.contains(id));
        assert_eq!(delivered, expected.collect::<Vec<_>>());
    }

    async fn serve(&mut self, replica: &mut Peer, stop_at: Option<i64>) -> String {
        loop {
            let line = replica.line().await;
            println!("{line}");
            self.log.extend([&line, "\n"]);
            if let Some(recipient) = line.strip_prefix("send ") {
                let recipient = recipient.parse().unwrap();
                if stop_at == Some(recipient) {
                    return line;
                }
                self.delivered.push(recipient);
                replica.write_line("accepted");
            } else if line.contains("job succeeded") || line.contains("job failed") {
                return line;
            }
        }
    }
}
