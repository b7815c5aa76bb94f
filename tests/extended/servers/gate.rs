//! Lets a test inject a fault at a chosen point of the bodies.

use std::sync::Arc;
use tokio::sync::Barrier;

#[derive(Clone)]
pub(super) struct Gate(Arc<Barrier>);

impl Gate {
    pub(super) fn new(bodies: usize) -> Self {
        Self(Arc::new(Barrier::new(bodies + 1)))
    }

    pub(super) async fn pass(&self) {
        self.inject(|| ()).await;
    }

    pub(super) async fn inject<T>(&self, fault: impl FnOnce() -> T) -> T {
        self.0.wait().await;
        let output = fault();
        self.0.wait().await;
        output
    }
}
