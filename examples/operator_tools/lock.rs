//! A tool for operators: shows who holds a lock, takes the lock from its holder, or lets a function run again.
//!
//! Run it with `LOCK_NODES=redis://127.0.0.1:6379 cargo run --example lock -- inspect order:1`.

fn main() -> std::process::ExitCode {
    lockctl::examples::lock()
}
