//! Finds and signals the processes of one run. These are the command's process group and, on Linux, all descendants that
//! have left it, such as `timeout` inside a script.
//!
//! - After a normal exit, background processes in the command's group are killed after one second, before the release.
//!   Those in another group outlive the lock. A warning names both kinds despite `--quiet`, unless they are daemons.
//! - If the command was signalled or stopped, or exits with 130, its descendants get a fifth of the TTL, or at least a
//!   second, and are then killed. A warning names any that are still there after five more seconds.
//! - A daemon, which has left the session, is not killed after `HUP`, `INT` or `QUIT`, nor if the command exits with 0
//!   after `TERM`. A lost lock and `--max-hold` do stop it.
//!
//! As PID 1, `lockctl` also reaps orphans.

use std::collections::HashMap;
use std::time::Duration;

use lock_runtime::__private::Escaped;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use super::group::Group;
use crate::exit::warn;

/// How long to wait for processes to disappear after SIGKILL.
pub(super) const REAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of a guard in the process list. Below a nested one, its own `lockctl` sends the signals.
pub(super) const GUARD_NAME: &str = "lock-guard";

/// The most processes that a warning names.
const MAX_NAMED: usize = 10;

#[derive(Clone, Copy)]
pub(super) struct Processes {
    pub(super) group: Group,
    /// `None` if the system does not list its processes.
    tree: Option<Tree>,
    is_group_only: bool,
}

#[derive(Clone, Copy)]
struct Tree {
    /// The process that adopts the command's orphans.
    root: Pid,
    /// When the guard started. Older descendants, such as a daemon from an earlier run, do not belong to this run.
    since: u64,
    /// If set, only the processes in this session count.
    session: Option<Pid>,
}

struct Process {
    pid: Pid,
    parent: Pid,
    group: Group,
    session: Pid,
    name: String,
    started: u64,
    /// The signals that it catches or blocks, one bit each.
    handled: u64,
}

impl Process {
    /// Whether it handles the signal, as `timeout` and `lockctl` do. A shell does too, but leaves its children alone.
    fn may_forward(&self, signal: Signal) -> bool {
        const SHELLS: [&str; 7] = ["ash", "bash", "busybox", "dash", "ksh", "sh", "zsh"];
        let is_shell = || system::program(self.pid).is_some_and(|name| SHELLS.contains(&&*name));
        self.handled >> (signal as u8 - 1) & 1 == 1 && !is_shell()
    }
}

/// Whether a terminal sends this termination signal. A daemon leaves the session to be safe from these.
pub(super) fn is_from_terminal(signal: Signal) -> bool {
    matches!(signal, Signal::SIGHUP | Signal::SIGINT | Signal::SIGQUIT)
}

/// Makes this process the parent of its orphaned descendants, which keeps them in its tree and lets it reap them.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_child_subreaper(true);
}

impl Processes {
    pub(super) fn new(group: Group, guard: Pid) -> Self {
        let tree = system::start_time(guard).map(|since| Tree {
            root: guard,
            since,
            session: None,
        });
        Self {
            group,
            tree,
            is_group_only: false,
        }
    }

    /// Looks for the processes below this one from now on, because the guard has exited.
    pub(super) fn adopt(&mut self) {
        if let Some(tree) = &mut self.tree {
            tree.root = Pid::this();
        }
    }

    /// Leaves the processes outside the group alone from now on.
    pub(super) fn spare_other_groups(&mut self) {
        self.is_group_only = true;
    }

    /// Leaves the processes outside the command's session alone from now on. A daemon has its own session, whereas a step
    /// under `timeout` has only its own group.
    pub(super) fn spare_daemons(&mut self) {
        if let Some(tree) = &mut self.tree {
            tree.session = getsid(None).ok();
        }
    }

    /// Sends a termination signal, followed by SIGCONT, because a suspended process handles signals only once it resumes.
    ///
    /// Outside the group, it skips the processes that get the signal from another, because a second signal makes many
    /// programs skip their cleanup.
    pub(super) fn terminate_with(mut self, signal: Signal) {
        if is_from_terminal(signal) {
            self.spare_daemons();
        }
        let descendants = self.descendants(|it| it.name != GUARD_NAME);
        // The groups to which a process passes the signal on, or `None` for all groups.
        let mut forwards_to: HashMap<Pid, Option<Group>> = HashMap::new();
        let mut others = Vec::new();
        for process in descendants {
            let is_covered = forwards_to
                .get(&process.parent)
                .is_some_and(|group| group.is_none_or(|group| group == process.group));
            if process.may_forward(signal) {
                forwards_to.insert(process.pid, None);
            } else if is_covered {
                forwards_to.insert(process.pid, Some(process.group));
            }
            if !is_covered && process.group != self.group {
                others.push(process);
            }
        }
        for signal in [signal, Signal::SIGCONT] {
            self.send(signal, &others);
        }
    }

    /// Kills the processes. One of them can start another in the meantime, so repeat this until none is left.
    pub(super) fn kill(self) {
        self.send(Signal::SIGKILL, &self.descendants(|_| true));
    }

    fn send(self, signal: Signal, others: &[Process]) {
        self.group.signal(signal);
        for process in others {
            // It may have exited, or belong to another user. In that case it is reported as a survivor.
            let _ = kill(process.pid, signal);
        }
    }

    pub(super) fn has_descendants(self) -> bool {
        !self.descendants(|_| true).is_empty()
    }

    /// Lists the descendants in the command's session, including those that are left alone.
    fn in_session(mut self) -> Vec<Process> {
        self.is_group_only = false;
        self.spare_daemons();
        self.descendants(|_| true)
    }

    pub(super) fn has_any_in_session(self) -> bool {
        !self.in_session().is_empty()
    }

    /// Returns the warnings about the processes that the command has not waited for. Call it before they are killed.
    pub(super) fn describe_leftovers(self) -> Vec<String> {
        const REMEDY: &str = "let the script `wait` for each by its process ID, which keeps its failure, or start a service with `setsid`";
        let (killed, spared) = if self.is_group_only {
            let all = self.in_session().into_iter();
            all.partition(|it| it.group == self.group)
        } else {
            (self.descendants(|_| true), Vec::new())
        };

        let mut warnings = Vec::new();
        if !killed.is_empty() || !self.group.is_empty() {
            let names = self.names(&killed);
            let warning = format!("background processes of the command were killed: {names}");
            // These probably waited for the daemons, whose warning has the remedy.
            warnings.push(match self.describe_daemons() {
                Some(_) => warning,
                None => format!("{warning}; {REMEDY}"),
            });
        }
        if !spared.is_empty() {
            let names = self.names(&spared);
            warnings.push(format!(
                "background processes of the command outlive the lock: {names}; {REMEDY}"
            ));
        }
        warnings
    }

    /// Returns a warning about the descendants in other sessions, after a terminal's signal has interrupted the command.
    /// They are not killed, because a step of the work cannot be told from a service.
    pub(super) fn describe_daemons(mut self) -> Option<String> {
        let session = self.tree.as_mut()?.session.take()?;
        let mut daemons = self.descendants(|_| true);
        daemons.retain(|it| it.session != session);
        if daemons.is_empty() {
            return None;
        }
        let names = self.names(&daemons);
        Some(format!(
            "processes of the interrupted command outlive the lock, because they have their own session: {names}; \
             start a step of the work without `setsid`, and with `runuser -u` instead of `su -c`"
        ))
    }

    pub(super) fn warn_of_survivors(self) {
        warn(&format!(
            "the command has left processes that do not end, so they may run beside the next holder: {}",
            self.names(&self.descendants(|_| true))
        ));
    }

    fn names(self, processes: &[Process]) -> String {
        let name = |it: &Process| format!("{} (pid {})", Escaped(&it.name), it.pid);
        let mut names: Vec<_> = processes.iter().take(MAX_NAMED).map(name).collect();
        if processes.len() > MAX_NAMED {
            names.push(format!("and {} more", processes.len() - MAX_NAMED));
        } else if processes.is_empty() {
            names.push(format!("see the process group {}", self.group.0));
        }
        names.join(", ")
    }

    /// Lists the descendants, each after its parent, but those of a process only if it `has_listed_children`.
    fn descendants(self, has_listed_children: impl Fn(&Process) -> bool) -> Vec<Process> {
        let Some(Tree {
            root,
            since,
            session,
        }) = self.tree.filter(|_| !self.is_group_only)
        else {
            return Vec::new();
        };
        let mut by_parent: HashMap<_, Vec<_>> = HashMap::new();
        for process in system::processes().filter(|it| it.started >= since) {
            by_parent.entry(process.parent).or_default().push(process);
        }

        let mut found = Vec::new();
        let mut parents = vec![root];
        while let Some(parent) = parents.pop() {
            for child in by_parent.remove(&parent).unwrap_or_default() {
                if has_listed_children(&child) {
                    parents.push(child.pid);
                }
                found.push(child);
            }
        }
        found.retain(|process| session.is_none_or(|session| process.session == session));
        found
    }
}

#[cfg(target_os = "linux")]
mod system {
    use procfs::process::{Process as Entry, all_processes};

    use super::{Group, Pid, Process};

    /// Returns `None` if `/proc` is missing, or has the process IDs of another namespace.
    pub(super) fn start_time(pid: Pid) -> Option<u64> {
        Entry::myself()
            .ok()
            .filter(|own| own.pid == Pid::this().as_raw())?;
        Some(Entry::new(pid.as_raw()).ok()?.stat().ok()?.starttime)
    }

    /// Returns the file name of the executable. The process's own name can be that of a script.
    pub(super) fn program(pid: Pid) -> Option<String> {
        let path = Entry::new(pid.as_raw()).ok()?.exe().ok()?;
        Some(path.file_name()?.to_str()?.to_owned())
    }

    pub(super) fn processes() -> impl Iterator<Item = Process> {
        all_processes().into_iter().flatten().filter_map(|entry| {
            // A process can exit while it is read.
            let stat = entry.ok()?.stat().ok()?;
            Some(Process {
                pid: Pid::from_raw(stat.pid),
                parent: Pid::from_raw(stat.ppid),
                group: Group(Pid::from_raw(stat.pgrp)),
                session: Pid::from_raw(stat.session),
                name: stat.comm,
                started: stat.starttime,
                handled: stat.sigcatch | stat.blocked,
            })
        })
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::{Pid, Process};

    pub(super) fn start_time(_: Pid) -> Option<u64> {
        None
    }

    pub(super) fn program(_: Pid) -> Option<String> {
        None
    }

    pub(super) fn processes() -> impl Iterator<Item = Process> {
        std::iter::empty()
    }
}
