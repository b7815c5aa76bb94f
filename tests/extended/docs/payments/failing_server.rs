//! Passes `serve` a server that cannot start: actix-web's, or tonic's on a port that is in use.
//!
//! `examples/card-payments` builds this program, because that package compiles both frameworks.

#[path = "../../../../examples/card-payments/proto.rs"]
mod proto;

use std::net::SocketAddr;

use actix_web::{App, HttpServer};
use lock_runtime::LockManager;
use proto::payments_server::{Payments, PaymentsServer};
use proto::{PayReply, PayRequest};
use tonic::transport::server::{Router, Server};
use tonic::{Request, Response, Status};

struct Unreachable;

#[tonic::async_trait]
impl Payments for Unreachable {
    async fn pay(&self, _: Request<PayRequest>) -> Result<Response<PayReply>, Status> {
        Err(Status::internal("the server must not start"))
    }
}

async fn run(locks: LockManager, address: SocketAddr, router: Router) -> anyhow::Result<()> {
    locks
        .serve(|stop| router.serve_with_shutdown(address, stop))
        .await?;
    Ok(())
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
        let router = Server::builder().add_service(PaymentsServer::new(Unreachable));
        tokio::spawn(run(locks, listener.local_addr()?, router)).await??;
    }
    Ok(())
}
