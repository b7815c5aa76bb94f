//! A flash sale: callers on many service replicas want one key, and do work while they hold it.

pub mod replica;
pub mod workload;

use lock_runtime as runtime;
