//! `pause --all` and `resume --all`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream;
use lock_runtime::__private::{Escaped, is_in_memory, max_ttl, pause_listed};
use lock_runtime::admin::{Inspection, LockStatus, Pause};
use lock_runtime::{LockError, LockManager};

use super::change::nothing_done;
use super::{DEFAULT_LIMIT, Tools};
use crate::exit::{Exit, OUTAGE, USAGE, print, warn};
use crate::key::quoted;
use crate::settings::Settings;

const MAX_CONCURRENT_CHANGES: usize = 256;
const MAX_OTHER_KEYS: usize = 10;

struct Maintenance {
    locks: LockManager,
    /// The jobs of `repeat` and the leaders, whose bodies can call the `other_jobs`.
    outer: Vec<Inspection>,
    other_jobs: Vec<Inspection>,
    other_locks: Vec<Inspection>,
    has_listed_all_nodes: bool,
}

pub(super) async fn pause_all(
    settings: &Settings,
    time: Duration,
    limit: u32,
    yes: bool,
) -> Result<(), Exit> {
    let site = Maintenance::list(settings, limit).await?;
    let groups = [&site.outer, &site.other_jobs].map(|it| it.iter().collect());
    confirm(&groups, yes, "pause")?;

    let earlier = groups
        .iter()
        .flatten()
        .filter(|lock| site.stays_paused(lock));
    let excepts: String = earlier
        .flat_map(|lock| [" --except ".to_owned(), quoted(lock.key.as_str())])
        .collect();
    let note = if excepts.is_empty() {
        ""
    } else {
        "Some keys were already paused, so the command below leaves them paused. If an earlier `pause --all` paused them, use that run's command instead.\n"
    };
    let flags = flags(settings, limit);
    let end =
        format!("{note}To end the maintenance, run:\nlockctl resume --all --yes{flags}{excepts}\n");
    print(&format!("{end}\n"))?;

    let pause = async |lock: &Inspection| pause_listed(&site.locks, &lock.key, time).await;
    let (has_changed_all, _) = change(groups, "paused", pause).await?;
    site.name_others("not paused, and still held", |it| {
        matches!(it, LockStatus::Held { .. })
    })?;
    print(&format!("\n{end}"))?;
    Exit::unless(has_changed_all, OUTAGE)
}

pub(super) async fn resume_all(
    settings: &Settings,
    except: &[String],
    limit: u32,
    yes: bool,
) -> Result<(), Exit> {
    let site = Maintenance::list(settings, limit).await?;
    let mut except: BTreeSet<&str> = except.iter().map(String::as_str).collect();
    // An outer job must not run while its inner jobs are paused.
    let groups = [&site.other_jobs, &site.outer].map(|group| {
        let others = group.iter().filter(|it| !except.remove(it.key.as_str()));
        others.filter(|lock| lock.paused_nodes() > 0).collect()
    });
    if let Some(key) = except.first().map(|it| Escaped(it)) {
        return Err(nothing_done(&format!(
            "--except {key} is no known job or leader, so check that key; if its job has been removed, leave it out"
        )));
    }
    confirm(&groups, yes, "resume")?;

    let resume = async |lock: &Inspection| site.locks.resume(&lock.key).await;
    let (has_changed_all, has_reached_all) = change(groups, "resumed", resume).await?;
    site.name_others("still paused, but no known job", |it| {
        matches!(it, LockStatus::Paused { .. })
    })?;
    let has_reached_all = has_reached_all && site.has_listed_all_nodes;
    if !has_reached_all {
        warn(
            "a pause on the nodes that did not respond can hold a key again; repeat this command once they are back",
        );
    }
    Exit::unless(has_changed_all && has_reached_all, OUTAGE)
}

impl Maintenance {
    async fn list(settings: &Settings, limit: u32) -> Result<Self, Exit> {
        let locks = Tools::without_database(settings)?.locks;
        if is_in_memory(&locks) || settings.prefix().is_empty() {
            let message = "--all needs the Redis servers of your services in LOCK_NODES, and their LOCK_PREFIX; without a prefix, name each key";
            return Err(Exit::new(USAGE, message));
        }
        let listing = locks.list("", limit as usize).await?;
        for node in &listing.failed_nodes {
            warn(&format!("not searched: {node}"));
        }
        if listing.is_truncated {
            return Err(nothing_done(&format!(
                "the list ends at --limit {limit}, so raise it"
            )));
        }
        let is_outer = |lock: &Inspection| lock.is_scheduled || lock.is_leader();
        let (outer, others): (_, Vec<_>) = listing.locks.into_iter().partition(is_outer);
        let (other_jobs, other_locks) = others.into_iter().partition(|lock| lock.is_job);
        Ok(Self {
            locks,
            outer,
            other_jobs,
            other_locks,
            has_listed_all_nodes: listing.failed_nodes.is_empty(),
        })
    }

    /// A resumed key is still paused for `max_ttl`. If too few nodes can tell, one with a longer pause is enough.
    fn stays_paused(&self, lock: &Inspection) -> bool {
        let mut holders = lock.nodes.iter().flat_map(|node| &node.holder);
        let is_long = |left: Option<Duration>| left.is_none_or(|it| it > max_ttl(&self.locks));
        match lock.status() {
            LockStatus::Paused { remaining, .. } => is_long(remaining),
            LockStatus::Unknown => {
                lock.paused_nodes() > 0 && holders.any(|it| is_long(it.remaining))
            }
            _ => false,
        }
    }

    fn name_others(&self, state: &str, has_state: fn(LockStatus) -> bool) -> Result<(), Exit> {
        let mut others = self.other_locks.iter().filter(|it| has_state(it.status()));
        for lock in others.by_ref().take(MAX_OTHER_KEYS) {
            print(&format!("{state}: {}\n", Escaped(lock.key.as_str())))?;
        }
        match others.count() {
            0 => Ok(()),
            more => print(&format!(
                "{state}: {more} more, which `lockctl list` shows\n"
            )),
        }
    }
}

/// Without `--yes`, shows the keys and fails.
fn confirm(groups: &[Vec<&Inspection>; 2], yes: bool, action: &str) -> Result<(), Exit> {
    if yes {
        return Ok(());
    }
    for lock in groups.iter().flatten() {
        print(&format!("{}\n", Escaped(lock.key.as_str())))?;
    }
    Err(nothing_done(&format!("add --yes to {action} these keys")))
}

/// Changes one group after the other, and continues after a failure. Returns whether each key was changed, and whether each
/// node was reached.
async fn change(
    groups: [Vec<&Inspection>; 2],
    done: &str,
    change: impl AsyncFn(&Inspection) -> Result<Pause, LockError>,
) -> Result<(bool, bool), Exit> {
    let (mut changed, mut failed, mut missed_nodes) = (0, 0, BTreeSet::new());
    for group in groups {
        let mut results = stream::iter(group)
            .map(|lock| change(lock))
            .buffered(MAX_CONCURRENT_CHANGES);
        while let Some(result) = results.next().await {
            match result {
                Ok(pause) => {
                    changed += 1;
                    missed_nodes.extend(pause.failed_nodes.into_iter().map(|it| it.node));
                }
                Err(error @ LockError::InvalidCall { .. }) => return Err(error.into()),
                Err(error) => {
                    failed += 1;
                    warn(&format!("not {done}: {error}"));
                }
            }
        }
    }
    for node in &missed_nodes {
        warn(&format!("not changed: {node}"));
    }
    print(&format!("{done} {changed} of {} keys\n", changed + failed))?;
    Ok((failed == 0, missed_nodes.is_empty()))
}

/// The flags of this command that `resume --all` needs too.
fn flags(settings: &Settings, limit: u32) -> String {
    let prefix = settings
        .prefix
        .as_deref()
        .map(|it| format!(" --prefix={}", quoted(it)));
    let max_ttl = settings
        .max_ttl
        .map(|it| format!(" --max-ttl {}ms", it.as_millis()));
    let limit = (limit != DEFAULT_LIMIT).then(|| format!(" --limit {limit}"));
    [prefix, max_ttl, limit].into_iter().flatten().collect()
}
