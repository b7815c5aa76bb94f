//! Starts two actix-web servers, as two tests of one program would, and prints their addresses.
//!
//! `examples/card-payments` builds this program, because that package compiles actix-web.

mod shop;

use std::env::var;
use std::net::TcpListener;

use actix_web::dev::{Server, Service};
use actix_web::{App, HttpRequest, HttpServer, web};
use lock_runtime::{LockManager, transaction::create_table};
use sqlx::PgPool;

async fn respond(db: web::Data<PgPool>, request: HttpRequest) -> String {
    shop::respond(db.get_ref().clone(), request.path()).await
}

async fn start(database_url: &str, locks: LockManager) -> anyhow::Result<Server> {
    let db = PgPool::connect(database_url).await?;
    locks.scope(create_table(&db)).await?;

    let server = HttpServer::new(move || {
        let locks = locks.clone();
        App::new()
            .app_data(web::Data::new(db.clone()))
            .default_service(web::to(respond))
            .wrap_fn(move |request, next| locks.scope(next.call(request)))
    });

    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    // By default, actix-web keeps a request whose client has closed only its half of the connection.
    let server = server.workers(1).h1_allow_half_closed(false);
    Ok(server.listen(listener)?.run())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let first = start(&var("FIRST_DATABASE_URL")?, LockManager::in_memory()).await?;
    let second = start(&var("SECOND_DATABASE_URL")?, LockManager::in_memory()).await?;
    tokio::try_join!(first, second)?;
    Ok(())
}
