//! The documentation, and the code that it prints.

mod jobs;
mod pages;
mod requests;
mod shutdown;
mod waiting;
