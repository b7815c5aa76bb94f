//! Every shape of a guarded function, extreme settings, and other runtimes.

mod block_on;
mod conflicts;
mod extremes;
mod functions;
mod runtimes;
