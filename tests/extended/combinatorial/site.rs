//! The servers on which one case after the other runs.

use lock_runtime::transaction::create_table;
use lock_tests::{Postgres, Proxy, RedisServer};
use sqlx::AnyPool;
use sqlx::any::AnyPoolOptions;
use std::time::Duration;
use tempfile::TempDir;

pub(super) struct Site {
    pub(super) redis: RedisServer,
    /// One for each replica.
    pub(super) links: [Proxy; 3],
    pub(super) postgres: AnyPool,
    pub(super) sqlite: AnyPool,
    _directory: TempDir,
}

impl Site {
    /// All sites share the server for PostgreSQL, and each has a schema in it.
    pub(super) async fn new(postgres: &Postgres, schema: &str) -> Self {
        sqlx::any::install_default_drivers();
        let (redis, directory) = (RedisServer::start(), TempDir::new().unwrap());
        let file = directory.path().join("db");
        let in_schema = format!("CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}");
        let quick = "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; PRAGMA busy_timeout = 50";
        Self {
            links: [(); 3].map(|()| Proxy::start(&redis)),
            redis,
            postgres: pool(&postgres.url(), in_schema).await,
            sqlite: pool(
                &format!("sqlite://{}?mode=rwc", file.display()),
                quick.into(),
            )
            .await,
            _directory: directory,
        }
    }

    /// The keys of the locks that are held.
    pub(super) fn locks(&self) -> Vec<String> {
        let mut keys = self.redis.keys("*");
        let others = [
            ":fence",
            ":lock-waits",
            ":lock-record",
            ":lock-runs",
            ":lock-result",
            ":lock-doubt",
        ];
        keys.retain(|key| {
            !key.contains("lock-runtime:") && !others.iter().any(|it| key.ends_with(it))
        });
        keys
    }

    /// Lowers all times on the server and in the table. A stored tick is a time too.
    pub(super) async fn let_pass(&self, db: &AnyPool, time: Duration) {
        let millis = i64::try_from(time.as_millis()).unwrap();
        let earlier = |digits: &str| match digits.parse::<i64>().unwrap() {
            0 => 0,
            time => time - millis,
        };
        for key in self.redis.keys("*") {
            let (left, Some(mut text)) = (self.redis.pttl(&key) - millis, self.text(&key)) else {
                continue;
            };
            if key.ends_with(":lock-record") {
                for start in [20, 60]
                    .into_iter()
                    .filter(|it| *it < text.find(' ').unwrap())
                    .collect::<Vec<_>>()
                {
                    let time = format!("{:020}", earlier(&text[start..start + 20]));
                    text.replace_range(start..start + 20, &time);
                }
                self.redis.command::<()>(&["SET", &key, &text]);
            }
            self.redis
                .command::<()>(&["PEXPIRE", &key, &left.to_string()]);
        }
        let lower = "UPDATE lock_claims_v1 SET expires_ms = expires_ms - $1, receipt_ends_ms = receipt_ends_ms - $1";
        sqlx::query(lower).bind(millis).execute(db).await.unwrap();
        let receipts =
            sqlx::query_scalar("SELECT receipt FROM lock_claims_v1 WHERE receipt IS NOT NULL");
        let receipts: Vec<Vec<u8>> = receipts.fetch_all(db).await.unwrap();
        for receipt in receipts {
            let text = String::from_utf8_lossy(&receipt).into_owned();
            if let Some((tick, rest)) = text
                .strip_prefix("1 run ")
                .and_then(|it| it.split_once(' '))
            {
                let lowered = format!("1 run {} {rest}", earlier(tick)).into_bytes();
                let write =
                    sqlx::query("UPDATE lock_claims_v1 SET receipt = $1 WHERE receipt = $2");
                write.bind(lowered).bind(receipt).execute(db).await.unwrap();
            }
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        let bytes: Option<Vec<u8>> = self.redis.command(&["GET", key]);
        Some(String::from_utf8_lossy(&bytes?).into_owned())
    }
}

async fn pool(url: &str, setup: String) -> AnyPool {
    let setup: &'static str = setup.leak();
    let options = AnyPoolOptions::new()
        .max_connections(6)
        .idle_timeout(None)
        .max_lifetime(None);
    let options = options
        .test_before_acquire(false)
        .after_connect(move |connection, _| {
            Box::pin(async move { sqlx::Executor::execute(connection, setup).await.map(drop) })
        });
    let db = options.connect(url).await.unwrap();
    create_table(&db).await.unwrap();
    let ledger = sqlx::query("CREATE TABLE IF NOT EXISTS ledger (number bigint)");
    ledger.execute(&db).await.unwrap();
    let orphans = "CREATE TABLE IF NOT EXISTS orphans (id bigint PRIMARY KEY, parent bigint REFERENCES orphans DEFERRABLE INITIALLY DEFERRED)";
    sqlx::query(orphans).execute(&db).await.unwrap();
    db
}
