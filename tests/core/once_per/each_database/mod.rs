//! The cases of `once_per` that no driver affects. `core` runs them on SQLite, and `extended` on PostgreSQL.

/// Declares a test for each case, which `check` gets with a new database.
macro_rules! cases {
    ($check:path: $($name:ident => $case:expr,)+) => {$(
        #[tokio::test]
        async fn $name() {
            with_database(async |db| Box::pin($check(db, $case)).await).await;
        }
    )+};
}

mod edited_keys;
mod refusals;
mod startup;

use super::{Db, with_database};
use lock_tests::drivers::{Driver, once_per};

type Pool = std::sync::Arc<<Db as Driver>::Pool>;

#[tokio::test]
async fn a_retry_must_repeat_its_request() {
    with_database(once_per::check_requests::<Db>).await;
}
