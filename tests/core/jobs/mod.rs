//! Jobs with `cron`, `every` and `tick`: each period or tick has one successful run, over all processes.

mod closures;
mod crashes;
mod cron;
mod deploy;
mod dropped_runs;
mod early_stop;
mod every;
mod lead;
mod listed;
mod log;
mod methods;
mod missed;
mod mistakes;
mod nested;
mod pause;
pub(crate) mod recent_runs;
mod records;
mod repeat;
mod repeated_inner;
mod rerun;
mod restart;
mod runs_script;
mod schedule_lines;
mod silent_database;
mod standby;
mod stuck;
pub(crate) mod support;
mod takeover;
mod tick;

use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
