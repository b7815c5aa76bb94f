//! What the commands that change a lock share: they inspect it first, need `--yes`, and print it with their outcome.

use lock_runtime::__private::{Escaped, is_in_memory};
use lock_runtime::admin::{Inspection, LockStatus};

use super::{Format, Output, Target, Tools, warn_if_unused};
use crate::exit::{Exit, NOTHING_DONE, OUTAGE, USAGE};
use crate::settings::{Settings, require_redis};

pub(super) struct Change {
    pub(super) tools: Tools,
    /// The lock before the change, after which its holder may no longer be visible.
    pub(super) lock: Inspection,
    /// The key, escaped for messages.
    pub(super) key: String,
    pub(super) output: Output,
    is_confirmed: bool,
    format: Format,
}

impl Change {
    pub(super) fn new(
        settings: &Settings,
        target: &Target,
        tools: Tools,
        lock: Inspection,
    ) -> Self {
        warn_if_unused(&lock);
        Self {
            output: Output::of(&lock, settings, &tools),
            key: Escaped(lock.key.as_str()).to_string(),
            tools,
            lock,
            is_confirmed: target.yes,
            format: target.format,
        }
    }

    /// Begins a `command` that changes only Redis, and must work even while the database is down.
    pub(super) async fn in_redis(
        settings: &Settings,
        target: &Target,
        command: &str,
    ) -> Result<Self, Exit> {
        let tools = Tools::without_database(settings)?;
        require_redis(&tools.locks, command)?;
        let lock = tools.locks.inspect(&target.key).await?;
        Ok(Self::new(settings, target, tools, lock))
    }

    /// Fails without `--yes`.
    pub(super) fn confirm(&self, action: &str) -> Result<(), Exit> {
        if self.is_confirmed {
            return Ok(());
        }
        Err(nothing_done(&format!("add --yes to {action}")))
    }

    pub(super) fn print(&mut self, result: &Result<(), Exit>) -> Result<(), Exit> {
        self.output.value["done"] = result.is_ok().into();
        self.format.print(&self.output.text, &self.output.value)
    }

    /// Fails for a key that may be mistyped, because the command would report a success without any effect.
    pub(super) fn require_known(&self) -> Result<(), Exit> {
        let Self { lock, key, .. } = self;
        if lock.is_known() || is_in_memory(&self.tools.locks) {
            Ok(())
        } else if lock.status() == LockStatus::Unknown {
            Err(too_few_nodes(lock))
        } else {
            Err(nothing_done(&format!(
                "{key} is neither held, paused nor a known job, so check the key and the prefix; patterns are not expanded. \
                 Add --force for a free lock, a leader without `restart()` between its terms, a new CronJob, or a Redis that has lost its data"
            )))
        }
    }

    pub(super) fn require_servers(&self, change: &str) -> Result<(), Exit> {
        if is_in_memory(&self.tools.locks) {
            let fix = "set LOCK_NODES to the servers of your services";
            let message = format!("no replica can see {change} in memory(); {fix}");
            return Err(Exit::new(USAGE, message));
        }
        Ok(())
    }
}

pub(super) fn too_few_nodes(lock: &Inspection) -> Exit {
    let mut message = "nothing was done: too few voting nodes responded".to_owned();
    for node in &lock.nodes {
        if let Some(error) = &node.error {
            message.extend(["; ", &node.node, ": ", error]);
        }
    }
    Exit::new(OUTAGE, message)
}

pub(super) fn nothing_done(reason: &str) -> Exit {
    Exit::new(NOTHING_DONE, format!("nothing was done: {reason}"))
}
