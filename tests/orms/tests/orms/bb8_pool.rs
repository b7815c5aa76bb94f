use std::time::Duration;

use diesel::result::Error;
use diesel_async::pooled_connection::{
    AsyncDieselConnectionManager, ManagerConfig, RecyclingMethod, bb8::Pool,
};
use diesel_async::{AsyncConnection, AsyncPgConnection};
use tokio::time::timeout;

pub fn open_pool(url: &str, connections: u32) -> Pool<AsyncPgConnection> {
    let mut config = ManagerConfig::<AsyncPgConnection>::default();
    config.recycling_method = RecyclingMethod::CustomFunction(Box::new(|connection| {
        Box::pin(async {
            // If the caller gives up during a transaction, bb8 closes the connection.
            let test = connection.transaction(async |_| Ok(()));
            let tested = timeout(Duration::from_secs(2), test).await;
            tested.unwrap_or(Err(Error::BrokenTransactionManager))
        })
    }));

    Pool::builder()
        .max_size(connections)
        .connection_timeout(Duration::from_secs(10))
        .build_unchecked(AsyncDieselConnectionManager::new_with_config(url, config))
}
