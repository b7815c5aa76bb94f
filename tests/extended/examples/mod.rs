//! The programs in `examples`.

mod check;
mod crash;
mod cron;
mod cron_service;
mod cron_storm;
mod first_run;
mod lock;
mod payments;
mod quickstart;
