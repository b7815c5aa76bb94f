//! Stops a web service in the ways that a deploy can, and checks that no work is cut off.
//!
//! The service prints its address first, and a line for each step of its work. It has these `POST` routes:
//!
//! | route | work | lines |
//! |---|---|---|
//! | `/job` | starts a job that runs until the manager shuts down | `run begins`, `run ends` |
//! | `/buy/{id}` | an order that also runs until then | `order begins`, `order ends` |
//! | `/wait/{id}` | the same, for a caller that waits until then | `waiting` |
//! | `/events` | a response that never ends | `streaming` |

use super::Peer;
use crate::http::{answer, ask, send};
use crate::{DEADLINE, Fleet};
use futures_util::future::join_all;
use std::process::Command;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Sigterm,
    Sigint,
    /// The buyer resets its connection before `SIGTERM`.
    Reset,
    /// An event stream is open at `SIGTERM`.
    Stream,
}

/// Runs one process of the service for each way to stop it.
pub async fn assert_no_work_is_cut_off(service: impl Fn() -> Command) {
    let stops = [Stop::Sigterm, Stop::Sigint, Stop::Reset, Stop::Stream];
    join_all(stops.map(|stop| check(service(), stop))).await;
}

async fn check(mut command: Command, stop: Stop) {
    let fleet = Fleet::start(1);
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    command.env("LOCK_NODE_TIMEOUT_MS", "5000");
    let mut service = Peer::start(command);
    let address = service.line().await;
    assert_eq!(ask(&address, "POST /job", "").await.status, 200);
    service.expect("run begins").await;
    let mut buyer = Some(send(&address, "POST /buy/7", "").await);
    service.expect("order begins").await;
    let waiter = send(&address, "POST /wait/7", "").await;
    service.expect("waiting").await;

    let mut stream = None;
    if stop == Stop::Stream {
        stream = Some(send(&address, "POST /events", "").await);
        service.expect("streaming").await;
    }
    if let Some(buyer) = buyer.take_if(|_| stop == Stop::Reset) {
        let reset = socket2::SockRef::from(&buyer).set_linger(Some(Duration::ZERO));
        reset.expect("the connection is open");
    }
    match stop {
        Stop::Sigint => service.interrupt(),
        _ => service.terminate(),
    }

    // The waiting caller's body must not have begun, so that its retry is safe.
    let (status, mut lines) = service.finish_within(4 * DEADLINE).await;
    lines.sort();
    assert_eq!(lines, ["order ends", "run ends"], "{stop:?}");
    assert!(status.success(), "{stop:?}: {status}");
    assert_eq!(answer(waiter).await.status, 503, "{stop:?}");
    if let Some(buyer) = buyer {
        assert_eq!(answer(buyer).await.status, 200, "{stop:?}");
    }
    assert_eq!(fleet.nodes_with("product:7"), 0, "{stop:?}");
    drop(stream);
}
