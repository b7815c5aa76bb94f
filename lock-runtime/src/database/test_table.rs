//! Fills and reads the table of a test's own database, for `assert_replays`.

use std::collections::BTreeMap;

use super::statements::{ANY_ROW, KEEP_ROW, NEXT_KEY_WITH_RECORD, RECORD_OF_KEY};
use super::{Database, DatabaseError, Session};

/// A Unix time in milliseconds that no test reaches.
const NEVER: &[u8] = b"9000000000000000";

/// Idempotency records, by their keys.
pub(crate) type Records = BTreeMap<String, String>;

pub(crate) async fn has_rows(database: &impl Database) -> Result<bool, DatabaseError> {
    let mut session = database.connect().await?;
    Ok(session.query(ANY_ROW, &[]).await?.is_some())
}

pub(crate) async fn load(database: &impl Database, records: &Records) -> Result<(), DatabaseError> {
    let mut session = database.connect().await?;
    let dialect = session.dialect();
    session.begin(dialect.statements(1).begin_sweep).await?;
    for (key, record) in records {
        let (key, record) = (key.as_bytes(), record.as_bytes());
        session.query(KEEP_ROW, &[key, b"none"]).await?;
        session
            .query(&dialect.receipts().write, &[record, NEVER, key])
            .await?;
    }
    session.commit().await
}

pub(crate) async fn list(database: &impl Database) -> Result<Records, DatabaseError> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut session = database.connect().await?;
    let (mut records, mut last) = (Records::new(), Vec::new());
    while let Some(key) = session.query(NEXT_KEY_WITH_RECORD, &[&last]).await? {
        let record = session.query(RECORD_OF_KEY, &[&key]).await?;
        records.insert(text(&key), text(&record.unwrap_or_default()));
        last = key;
    }
    Ok(records)
}
