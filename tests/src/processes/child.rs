//! A child process that ends with the test process, even if the test process is killed.

use crate::wait::{DEADLINE, eventually_blocking};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::io::{self, Write};
use std::process::{Child, Command, ExitStatus, Stdio};

/// The watcher's shell script. It reads the child's process id and waits for a second line. If the pipe closes first,
/// the test process has died, and the script kills the child.
///
/// The script ignores the signals that a terminal or test runner may send to the whole process group.
const WATCHER_SCRIPT: &str =
    r#"trap '' HUP INT TERM; read -r child && { read -r done || kill -KILL "$child"; }"#;

/// A child process, and a watcher process that kills the child if the test process dies.
#[derive(Debug)]
pub(crate) struct ChildProcess {
    child: Child,
    watcher: Child,
}

impl ChildProcess {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        let watcher = Command::new("sh")
            .args(["-c", WATCHER_SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let mut process = match command.spawn() {
            Ok(child) => Self { child, watcher },
            Err(error) => {
                end_watcher(watcher);
                return Err(error);
            }
        };
        let id = process.id();
        process.write_to_watcher(&format!("{id}\n"))?;
        Ok(process)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn child_mut(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Sends a signal to the child. Panics if the child has ended, because another process may have its id by now.
    pub(crate) fn signal(&mut self, signal: Signal) {
        let ended = self.exited();
        assert!(
            ended.is_none(),
            "process {} cannot be signalled: {ended:?}",
            self.id()
        );
        kill_process(Pid::from_child(&self.child), signal).expect("a running child takes signals");
    }

    /// Sends `SIGSTOP`, and waits until all of the child's threads have stopped.
    pub(crate) fn pause(&mut self) {
        self.signal(Signal::STOP);
        let id = WaitId::Pid(Pid::from_child(&self.child));
        eventually_blocking(DEADLINE, "a child stops after SIGSTOP", || {
            waitid(id.clone(), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG)
                .ok()
                .flatten()
        });
    }

    pub(crate) fn exited(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait();
        let status = status.expect("the state of the child can be read")?;
        self.dismiss_watcher();
        Some(status)
    }

    /// Kills the child, even if it is stopped, and waits until it has ended.
    pub(crate) fn kill(&mut self) -> ExitStatus {
        self.child.kill().expect("the child can be killed");
        self.dismiss_watcher();
        self.child
            .wait()
            .expect("the state of the child can be read")
    }

    /// Ends the watcher without a signal to the child, whose id can be reused once the child has been reaped.
    fn dismiss_watcher(&mut self) {
        if let Some(mut pipe) = self.watcher.stdin.take() {
            pipe.write_all(b"done\n").ok();
        }
        self.watcher.wait().ok();
    }

    fn write_to_watcher(&mut self, line: &str) -> io::Result<()> {
        let pipe = self
            .watcher
            .stdin
            .as_mut()
            .expect("the watcher was started with a pipe");
        pipe.write_all(line.as_bytes())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Nothing here panics, because that would hide an earlier panic. If a step fails, the watcher kills the
        // child.
        if self.child.kill().is_ok() {
            self.dismiss_watcher();
            self.child.wait().ok();
        }
        self.watcher.stdin = None;
        self.watcher.wait().ok();
    }
}

/// Stops a watcher that was never given a process id, by closing its pipe.
fn end_watcher(mut watcher: Child) {
    watcher.stdin = None;
    watcher.wait().ok();
}
