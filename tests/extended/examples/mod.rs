//! The programs in `examples`.

mod crash;
mod cron;
mod cron_service;
mod cron_storm;
mod first_run;
mod payments;
mod quickstart;
