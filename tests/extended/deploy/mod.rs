//! The files in `deploy/`, and clients in other languages. These tests need more tools, and run in `scripts/test more deploy`.

mod interop;
mod kubernetes;
mod load;
mod prometheus;
mod runbook;
