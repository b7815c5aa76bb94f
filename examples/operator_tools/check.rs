//! A tool for operators that checks the lock servers, and reports what is wrong with them.
//!
//! Run it with `LOCK_NODES=redis://127.0.0.1:6379 cargo run --example check`.

fn main() -> std::process::ExitCode {
    lockctl::examples::check()
}
