//! Passes `serve` a server that cannot start: actix-web's, or tonic's on a port that is in use.
//!
//! `examples/services` builds this program, because that package compiles both frameworks.

#[path = "../../../../examples/services/proto.rs"]
mod proto;

use actix_web::{App, HttpServer};
use lock_runtime::LockManager;
use proto::payments_server::{Payments, PaymentsServer};
use proto::{PayReply, PayRequest};
use tonic::{Request, Response, Status, transport::Server};

struct Unreachable;

#[tonic::async_trait]
impl Payments for Unreachable {
    async fn pay(&self, _: Request<PayRequest>) -> Result<Response<PayReply>, Status> {
        Err(Status::internal("the server must not start"))
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let locks = LockManager::in_memory();
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    if std::env::args().any(|argument| argument == "actix") {
        let server = HttpServer::new(App::new).listen(listener)?;
        locks
            .serve(|stop| server.shutdown_signal(stop).run())
            .await?;
    } else {
        let (address, service) = (listener.local_addr()?, PaymentsServer::new(Unreachable));
        let start = move |stop| Server::builder().serve_with_shutdown(address, service, stop);
        tokio::spawn(async move { locks.serve(start).await }).await??;
    }
    Ok(())
}
