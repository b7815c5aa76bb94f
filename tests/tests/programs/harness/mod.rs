//! Tests of the test harness: its faults really happen, and its assertions fail when they should.

mod client;
mod fleet;
mod permissions;
mod ports;
mod proxy;
mod recorder;
mod replicas;
mod waiting;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::time::Duration;

/// How long a test waits for a response that must not arrive. A response on this machine takes much less.
const SILENCE: Duration = Duration::from_millis(150);

fn child(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_harness_child"));
    command.args(arguments);
    command
}

/// Returns the message of a panic.
fn panic_message<T>(function: impl FnOnce() -> T) -> String {
    let Err(payload) = catch_unwind(AssertUnwindSafe(function)) else {
        panic!("the function did not panic");
    };
    *payload.downcast::<String>().expect("the message is text")
}

fn block_on<F: Future>(future: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_all()
        .build()
        .expect("the runtime starts")
        .block_on(future)
}
