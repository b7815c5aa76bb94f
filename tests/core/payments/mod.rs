//! `on_cancel = finish` and `remember`: a payment survives a hang-up, and a retry gets the first answer.

mod commands;
mod earlier_marker;
mod finish;
mod no_return;
mod past_no_return;
mod remember;
mod stored;
mod warnings;

use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
