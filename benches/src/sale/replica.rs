//! The service replicas of a sale, with this library. `scripts/compare` compiles this file for both versions.

use std::sync::Arc;
use std::time::Duration;

use lock_tests::{DEADLINE, Fleet, eventually_async};

use super::runtime::LockManager;
use super::workload::{Replica, Sale};

/// The same as rslock's.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects one manager per replica.
pub async fn connect(fleet: &Fleet, sale: Sale) -> Vec<Replica> {
    let mut replicas: Vec<Replica> = Vec::new();
    for _ in 0..sale.replicas {
        let builder = LockManager::builder().prefix("").nodes(&fleet.lock_nodes());
        let locks = builder
            .node_timeout(NODE_TIMEOUT)
            .build()
            .expect("the URLs are valid");
        eventually_async(DEADLINE, "the replica connects", || locks.ready()).await;
        replicas.push(Arc::new(move |caller, body| {
            let lock = match sale.permits {
                _ if sale.has_two_keys => locks.lock_all([&*format!("cart:{caller}"), "product"]),
                1 => locks.lock("product"),
                permits => locks.lock("product").permits(permits),
            };
            Box::pin(async move {
                match lock.wait(sale.wait).run(|_| body).await {
                    Ok(()) => Ok(true),
                    Err(error) if error.is_busy() => Ok(false),
                    Err(error) => Err(error.to_string()),
                }
            })
        }));
    }
    replicas
}
