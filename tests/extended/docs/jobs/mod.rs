//! The job recipes that need a database and real processes.

mod billing;
mod no_retry;
mod payroll;
