//! `create_table` keeps the roles of Supabase's HTTP API out of the table, and `check` reports them.

use super::support::*;
use futures_util::future::try_join_all;
use lock_runtime::admin::{FindingKind, Severity};
use lock_runtime::transaction::CREATE_TABLE;
use lock_tests::{DEADLINE, logs};

/// The user `owner` creates the table.
fn supabase() -> Postgres {
    logs::capture();
    let postgres = Postgres::start();
    postgres.query(
        "CREATE USER anon; CREATE USER authenticated; CREATE USER owner IN ROLE anon, authenticated;
         GRANT CREATE ON SCHEMA public TO owner;
         ALTER DEFAULT PRIVILEGES FOR ROLE owner GRANT ALL ON TABLES TO anon, authenticated",
    );
    postgres
}

fn migrate(postgres: &Postgres, then: &str) {
    postgres.query(&format!(
        "SET ROLE owner; {CREATE_TABLE} RESET ROLE; {then}"
    ));
}

async fn log_in(postgres: &Postgres, user: &str) -> PgPool {
    connect(&postgres.url().replace("tests@", &format!("{user}@")), 8).await
}

async fn can_read(postgres: &Postgres, user: &str) -> bool {
    let read = sqlx::query("SELECT receipt FROM lock_claims_v1");
    read.execute(&log_in(postgres, user).await).await.is_ok()
}

/// Returns the problem that `check` finds with the table.
async fn problem(db: &PgPool) -> Option<String> {
    let mut findings = alone().with_database(db).check().await.findings.into_iter();
    let finding = findings
        .find(|it| it.kind == FindingKind::Database)
        .unwrap();
    (finding.severity == Severity::Problem).then_some(finding.summary)
}

/// Runs the two statements in the error.
fn follow_advice(postgres: &Postgres, error: &str, service: &str) {
    let quoted: Vec<_> = error.split('`').collect();
    postgres.query(&format!("{} {service}; {}", quoted[3], quoted[5]));
}

/// Starts like a service, and commits a transaction.
async fn assert_pays(db: &PgPool) {
    create_table(db).await.unwrap();
    let call = alone().lock("pay").ttl(TTL).transaction(db);
    let paid = call.run(|_, _| Box::pin(async { Ok::<_, ()>(()) })).await;
    paid.unwrap().unwrap();
}

fn errors() -> usize {
    logs::captured().matches("ERROR").count()
}

#[tokio::test]
async fn a_new_or_existing_table_is_closed_by_concurrent_replicas() {
    let postgres = supabase();
    let db = log_in(&postgres, "owner").await;
    for is_migrated in [false, true] {
        if is_migrated {
            migrate(
                &postgres,
                "GRANT SELECT (receipt) ON lock_claims_v1 TO anon",
            );
            assert!(
                problem(&db)
                    .await
                    .unwrap()
                    .ends_with("open to anon and authenticated")
            );
        }
        try_join_all((0..8).map(|_| create_table(&db)))
            .await
            .unwrap();
        assert!(!can_read(&postgres, "anon").await && !can_read(&postgres, "authenticated").await);
        assert_eq!((problem(&db).await, errors()), (None, 0));
        postgres.query("DROP TABLE lock_claims_v1");
    }
}

#[tokio::test]
async fn a_safe_table_is_neither_changed_nor_locked() {
    let postgres = supabase();
    let db = log_in(&postgres, "owner").await;
    for protection in [
        "ALTER TABLE lock_claims_v1 ENABLE ROW LEVEL SECURITY",
        "REVOKE ALL ON lock_claims_v1 FROM anon, authenticated",
    ] {
        migrate(&postgres, protection);
        let version = "SELECT xmin FROM pg_class WHERE relname = 'lock_claims_v1'";
        let before = postgres.query(version);
        let mut other = db.begin().await.unwrap();
        let locks = "LOCK lock_claims_v1 IN EXCLUSIVE MODE; SELECT pg_advisory_xact_lock(7815265382174950001)";
        sqlx::raw_sql(locks).execute(&mut *other).await.unwrap();

        let created = tokio::time::timeout(DEADLINE, create_table(&db)).await;
        created.expect("it waits for no lock").unwrap();
        other.rollback().await.unwrap();
        assert_eq!(postgres.query(version), before);
        assert_eq!((problem(&db).await, errors()), (None, 0));
        postgres.query("DROP TABLE lock_claims_v1");
    }
}

#[tokio::test]
async fn access_that_cannot_be_revoked_is_an_error_and_the_service_keeps_its_own() {
    let postgres = supabase();
    postgres.query("CREATE USER service");
    for (user, setup, remaining) in [
        ("service", "GRANT ALL ON lock_claims_v1 TO service", 2),
        ("owner", "GRANT SELECT ON lock_claims_v1 TO PUBLIC", 2),
        ("owner", "REVOKE ALL ON lock_claims_v1 FROM owner", 1),
        (
            "owner",
            "GRANT ALL ON lock_claims_v1 TO anon WITH GRANT OPTION; SET ROLE anon; GRANT SELECT ON lock_claims_v1 TO service",
            1,
        ),
        (
            "authenticated",
            "ALTER TABLE lock_claims_v1 OWNER TO authenticated",
            1,
        ),
    ] {
        migrate(&postgres, setup);
        let db = log_in(&postgres, user).await;
        let error = create_table(&db).await.unwrap_err().to_string();
        let problem = problem(&db).await.unwrap();
        assert!(problem.contains("is open to"), "{setup}: {problem}");
        assert_eq!(
            problem.contains("anon and authenticated"),
            remaining == 2,
            "{setup}"
        );
        assert!(error.starts_with(&problem), "{setup}: {error}");
        assert!(error.contains("a role of its own"), "{error}");
        assert!(!error.contains("row-level"), "{error}");

        let service = user.replace("authenticated", "service");
        follow_advice(&postgres, &error, &service);
        assert_pays(&log_in(&postgres, &service).await).await;
        postgres.query("DROP TABLE lock_claims_v1");
    }
}

#[tokio::test]
async fn inherited_access_is_an_error_until_it_is_revoked_from_the_role_that_has_it() {
    let postgres = supabase();
    migrate(
        &postgres,
        "CREATE USER service; GRANT ALL ON lock_claims_v1 TO service;
         CREATE ROLE readers ROLE anon; GRANT SELECT ON lock_claims_v1 TO readers",
    );
    let db = log_in(&postgres, "service").await;
    let error = create_table(&db).await.unwrap_err().to_string();
    follow_advice(&postgres, &error, "service");

    let error = create_table(&db).await.unwrap_err().to_string();
    assert!(error.contains("from the role that has it"), "{error}");
    postgres.query("REVOKE ALL ON lock_claims_v1 FROM readers");
    assert_pays(&db).await;
}

#[tokio::test]
async fn privileges_that_reach_no_row_are_revoked_if_possible_but_are_no_error() {
    let postgres = supabase();
    postgres.query("CREATE USER service");
    let can_truncate =
        || postgres.query("SELECT has_table_privilege('anon', 'lock_claims_v1', 'TRUNCATE')");
    for setup in [
        "REVOKE SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1 FROM anon, authenticated",
        "REVOKE USAGE ON SCHEMA public FROM PUBLIC; GRANT USAGE ON SCHEMA public TO owner, service",
    ] {
        migrate(&postgres, setup);
        postgres.query("GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1 TO service");
        let db = log_in(&postgres, "service").await;
        assert_pays(&db).await;
        assert_eq!(problem(&db).await, None, "{setup}");
        assert_eq!(can_truncate(), "t");
        let log = logs::captured();
        assert!(!log.contains("revoked"), "{log}");
        postgres.query("DROP TABLE lock_claims_v1");
    }

    migrate(&postgres, "");
    assert_pays(&log_in(&postgres, "owner").await).await;
    assert_eq!((&*can_truncate(), errors()), ("f", 0));
}

#[tokio::test]
async fn the_access_is_found_in_a_schema_whose_name_needs_quotes() {
    let postgres = supabase();
    postgres.query(&format!(
        r#"CREATE USER service; CREATE SCHEMA "My.Shop"; ALTER USER service SET search_path = "My.Shop";
           SET search_path = "My.Shop"; {CREATE_TABLE}
           GRANT USAGE ON SCHEMA "My.Shop" TO service, anon; GRANT ALL ON lock_claims_v1 TO service, anon, authenticated"#
    ));
    let error = create_table(&log_in(&postgres, "service").await).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("is open to anon, so"), "{error}");
}

#[tokio::test]
async fn a_role_may_inherit_its_access_from_the_other() {
    for (heir, other) in [("anon", "authenticated"), ("authenticated", "anon")] {
        let postgres = supabase();
        migrate(&postgres, &format!("GRANT {other} TO {heir}"));
        assert_pays(&log_in(&postgres, "owner").await).await;
        assert!(!can_read(&postgres, heir).await);
    }
}

#[tokio::test]
async fn a_check_that_fails_is_only_logged() {
    let postgres = supabase();
    migrate(&postgres, "REVOKE ALL ON FUNCTION to_regrole FROM PUBLIC");
    create_table(&log_in(&postgres, "owner").await)
        .await
        .unwrap();
    assert_eq!(errors(), 1);
}
