//! The ways in which services hold their pool.

use super::*;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::unprepared;
use std::sync::{Arc, LazyLock, OnceLock};

/// The same as `web::Data` of actix.
struct Data<T>(Arc<T>);

impl<T> std::ops::Deref for Data<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        &self.0
    }
}

static URL: OnceLock<String> = OnceLock::new();
static POOL: LazyLock<PgPool> = LazyLock::new(|| PgPool::connect_lazy(URL.get().unwrap()).unwrap());

macro_rules! shapes {
    ($db:ident: $($name:ident: $type:ty = $value:expr => $database:expr;)+) => {
        #[tokio::test]
        async fn each_shape_works_with_and_without_a_transaction() {
            let (postgres, $db) = start().await;
            URL.set(postgres.url()).unwrap();
            let mut booked = 0;
            $({
                #[distributed_lock(key = "account", ttl = "30s", database = $database, transaction = tx)]
                async fn $name($db: $type) -> Result<i64, Error> {
                    book(tx, "account", "").await
                }
                #[distributed_lock(key = stringify!($name), ttl = "30s", remember = "1h", request = (), on_cancel = stop, database = $database)]
                async fn remembered($db: $type, value: u8) -> Result<u8, Error> {
                    Ok(value)
                }
                assert_eq!(alone().scope($name($value)).await.unwrap(), booked);
                booked += 1;
                for value in [1, 2] {
                    assert_eq!(alone().scope(remembered($value, value)).await.unwrap(), 1);
                }
            })+
            assert_eq!(rows(&postgres), booked.to_string());
        }
    };
}

shapes! { db:
    data: Data<PgPool> = Data(Arc::new(db.clone())) => db;
    boxed: &Data<Box<PgPool>> = &Data(Arc::new(Box::new(db.clone()))) => &db;
    global: () = () => POOL;
    reference: &PgPool = &db => unprepared(&db);
    shared: Arc<PgPool> = Arc::new(db.clone()) => unprepared(&db);
}
