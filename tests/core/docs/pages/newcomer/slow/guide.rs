//! The guide's `main` and tests, and the shutdown for blocking work. They share a project, which compiles sqlx once.

use super::{Project, block, line_with, on_a_free_port, replaced};
use lock_tests::http::{ask, send};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Fleet, Postgres, eventually, eventually_async};

const DEPLOYMENT: &str = "docs/guide/deployment.md";
const JOBS: &str = "docs/guide/jobs.md";
const LOCKS: &str = "docs/guide/locks.md";
const TESTING: &str = "docs/guide/testing.md";
const TRANSACTIONS: &str = "docs/guide/transactions.md";

/// The `cargo add` lines of the guide's service.
pub(super) fn lines() -> String {
    block(DEPLOYMENT, "Write `main`", "sh")
}

#[tokio::test]
async fn the_guides_service_runs_and_its_tests_pass() {
    let lines = lines() + "cargo add --dev tower --features util";
    let project = Project::new("guide", &lines);
    let postgres = Postgres::start();

    assert_main_finishes_its_job(&project, &postgres).await;
    project.allow_unused_dependencies();
    assert_threads_end_with_the_grace_period(&project).await;
    super::rollouts::assert_edits_halt_the_rollout(&project).await;
    assert_tests_pass(&project, &postgres);
}

/// Deleting this cart waits for an advisory lock, so the test decides when the job ends.
const OLD_CART: &str = "
    INSERT INTO carts VALUES (now());
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN OLD; END';
    CREATE TRIGGER gate BEFORE DELETE ON carts FOR EACH ROW EXECUTE FUNCTION gate();";

async fn assert_main_finishes_its_job(project: &Project, postgres: &Postgres) {
    let table = block(DEPLOYMENT, "Write `main`", "sql");
    project.write("migrations/1_carts.sql", &(table + OLD_CART));
    let source = on_a_free_port(&block(DEPLOYMENT, "Write `main`", "rust"));
    let source = replaced(&source, "0.0.0.0", "127.0.0.1");
    // The job is due at any time, and a busy machine does not exceed the pool's timeout.
    let source = replaced(
        &source,
        r#""0 3 * * *""#,
        r#""0 3 29 2 *", catch_up = "3000d""#,
    );
    project.build(&replaced(&source, "from_secs(3)", "from_secs(15)"));
    let start = |nodes: &str| {
        let mut command = project.command(Some(nodes));
        command.env("DATABASE_URL", postgres.url());
        Peer::start(command)
    };

    let mut gate = Peer::start(postgres.client());
    gate.write_line("BEGIN; SELECT pg_advisory_xact_lock(7), 'closed';");
    line_with(&mut gate, "closed").await;

    let fleet = Fleet::start(1);
    let mut service = start(&fleet.lock_nodes());
    until_ready_is(&address_of(&mut service).await, 200).await;
    let is_blocked = || postgres.query("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1";
    eventually(DEADLINE, "the job runs", is_blocked).await;

    service.terminate();
    line_with(&mut service, "shutting down").await;
    gate.write_line("COMMIT;");
    assert!(service.finish().await.0.success());
    assert_eq!(postgres.query("SELECT count(*) FROM carts"), "0");
    assert_eq!(fleet.nodes_with("cron:carts"), 0);

    // The service also starts after a rollback from a version with another migration.
    postgres.query("INSERT INTO _sqlx_migrations VALUES (99, 'later', now(), true, '', 0)");
    fleet.servers()[0].kill();
    let mut service = start(&fleet.lock_nodes());
    until_ready_is(&address_of(&mut service).await, 503).await;

    // Even with a new manager, only the idempotency record keeps the job from running again.
    line_with(
        &mut start("memory()"),
        "the database has an idempotency record",
    )
    .await;
    postgres.query("DELETE FROM lock_claims_v1");
    line_with(&mut start("memory()"), "job succeeded").await;
}

/// Skips the log lines before the address.
async fn address_of(service: &mut Peer) -> String {
    loop {
        let line = service.line().await;
        if line.starts_with("127.0.0.1") {
            return line;
        }
    }
}

async fn until_ready_is(address: &str, status: u16) {
    let has_status = || async { ask(address, "GET /ready", "").await.status == status };
    eventually_async(DEADLINE, "the readiness probe", has_status).await;
}

const ENDLESS_EXPORT: &str = r#"
    fn write_file(_: usize) {
        println!("started");
        loop { std::thread::park() }
    }

    #[tokio::main]
    async fn main() {
        let locks = LockManager::in_memory();
        lock_runtime::install(locks.clone()).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        println!("{}", listener.local_addr().unwrap());
        run(locks, listener, axum::Router::new().fallback(async || drop(export(1).await))).await;
    }"#;

async fn assert_threads_end_with_the_grace_period(project: &Project) {
    let page = "docs/recipes/blocking-work.md";
    let source = block(page, "Run blocking work", "rust")
        + &block(page, "Stop the threads at shutdown", "rust");
    let source = replaced(&source, "fn write_file(_id: usize) {}", ENDLESS_EXPORT);
    let at_once =
        "serving.drain_timeout(Default::default()).grace_period(Default::default()).await";
    project.build(&replaced(&source, "serving.await", at_once));

    let mut service = Peer::start(project.command(None));
    let _client = send(&service.line().await, "POST /", "").await;
    service.expect("started").await;
    service.terminate();
    assert_eq!(service.finish().await.0.code(), Some(1));
}

fn assert_tests_pass(project: &Project, postgres: &Postgres) {
    let rust = |page, heading| block(page, heading, "rust");
    let withdraw = |language| block(TRANSACTIONS, "Run a function in a transaction", language);
    let modules = [
        ("locks", rust(TESTING, "Test a lock")),
        (
            "router",
            rust(LOCKS, "Lock a web handler") + &rust(TESTING, "Test a router or a spawned task"),
        ),
        (
            "job",
            rust(JOBS, "Run a cron job on one replica") + &rust(TESTING, "Test a job"),
        ),
        (
            "transaction",
            withdraw("rust") + include_str!("withdraw_test.rs"),
        ),
    ];
    let modules = modules.map(|(name, code)| format!("mod {name} {{ {code} }}"));

    project.write("src/main.rs", &modules.concat());
    project.write("migrations/2_entries.sql", &withdraw("sql"));
    project.write(".env", &format!("DATABASE_URL={}", postgres.url()));
    let output = project.cargo(["test", "--quiet"]);
    assert!(output.contains("ok. 6 passed"), "{output}");
}
