//! The main guarantees of locks, jobs and payments, tested with real servers and processes, grouped by subject.
//!
//! Run them with `cargo nextest`, which starts a new process for each test. Some tests change the whole process, such
//! as its log.
//!
//! All other tests are in `tests/extended`. There are only two programs, because many small ones take minutes longer to build.

mod calls;
mod docs;
mod harness;
mod jobs;
mod lease;
mod once_per;
mod point_of_no_return;
mod quorum;
mod remember;
mod transactions;
mod waiting;
