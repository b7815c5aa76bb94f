//! Keeps log writers and metrics recorders from delaying lock renewals.
//!
//! Both are user code and may block, for example when standard output is a full pipe. A *report* is a closure that
//! calls them. The thread that renews locks only queues its reports, and a dedicated thread runs them. All other
//! threads run their reports immediately.
//!
//! The queue holds up to 16,384 events. A calling task logs its own events, such as `lock acquired`, directly.

use super::contain_panic;
use super::log;
use crate::util::mutex::Locked;
use std::cell::Cell;
use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

type QueuedReport = Box<dyn FnOnce() + Send>;

/// The capacity of the report queue. Further reports are dropped and counted.
const MAX_QUEUED_REPORTS: usize = 1 << 14;

/// How long the reporting thread sleeps after each batch. Reports queued in the meantime do not have to wake it.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

static REPORTS: Reporter = Reporter::new();

thread_local! {
    /// Whether this thread queues its reports, because it must not block on a log writer.
    static QUEUES_REPORTS: Cell<bool> = const { Cell::new(false) };
}

/// Makes the current thread queue all future reports instead of running them.
pub(crate) fn queue_reports_on_this_thread() {
    QUEUES_REPORTS.set(true);
}

/// Whether the current thread renews locks, and so must not run users' code. Only such a thread queues its reports.
pub(crate) fn is_renewing_thread() -> bool {
    QUEUES_REPORTS.try_with(Cell::get).unwrap_or(false)
}

/// Runs a closure that logs a line or records a metric, or queues it if the current thread must not block.
pub(crate) fn report(report: impl FnOnce() + Send + 'static) {
    if is_renewing_thread() {
        REPORTS.push(Box::new(report));
    } else {
        report();
    }
}

/// Blocks until the reports that are queued now have run, for at most `timeout`.
pub(crate) fn flush_reports(timeout: Duration) {
    REPORTS.flush(timeout);
}

struct Reporter {
    queue: Mutex<ReportQueue>,
    filled: Condvar,
}

struct ReportQueue {
    reports: Vec<QueuedReport>,
    dropped: u64,
    thread: Thread,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    None,
    Waiting,
    Running,
}

impl Reporter {
    const fn new() -> Self {
        let queue = ReportQueue {
            reports: Vec::new(),
            dropped: 0,
            thread: Thread::None,
        };
        Self {
            queue: Mutex::new(queue),
            filled: Condvar::new(),
        }
    }

    fn push(&'static self, report: QueuedReport) {
        let mut queue = self.queue();
        if queue.reports.len() >= MAX_QUEUED_REPORTS {
            queue.dropped += 1;
            drop(queue);
            return;
        }
        queue.reports.push(report);
        let thread = mem::replace(&mut queue.thread, Thread::Running);
        drop(queue);
        match thread {
            Thread::Running => {}
            Thread::Waiting => self.filled.notify_one(),
            Thread::None => {
                let started = thread::Builder::new()
                    .name("lock-reports".into())
                    .spawn(|| self.run());
                if started.is_err() {
                    // The next report tries to spawn the thread again.
                    self.queue().thread = Thread::None;
                }
            }
        }
    }

    fn flush(&'static self, timeout: Duration) {
        let (pending, flushed) = mpsc::channel::<()>();
        self.push(Box::new(move || drop(pending)));
        let _ = flushed.recv_timeout(timeout);
    }

    fn run(&self) {
        loop {
            let (reports, dropped) = self.next();
            for report in reports {
                // Ignore a panic, which the panic hook has already reported.
                contain_panic(report);
            }
            if dropped > 0 {
                log!(
                    warn,
                    dropped,
                    "log lines and metrics of locks were dropped, because the log writer or the metrics recorder is too slow"
                );
            }
            thread::sleep(BATCH_INTERVAL);
        }
    }

    /// Blocks until reports are queued. Returns them, with the number dropped since the previous batch.
    fn next(&self) -> (Vec<QueuedReport>, u64) {
        let mut queue = self.queue();
        while queue.reports.is_empty() {
            queue.thread = Thread::Waiting;
            queue = self
                .filled
                .wait(queue)
                .unwrap_or_else(PoisonError::into_inner);
        }
        queue.thread = Thread::Running;
        (mem::take(&mut queue.reports), mem::take(&mut queue.dropped))
    }

    fn queue(&self) -> MutexGuard<'_, ReportQueue> {
        self.queue.locked()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{channel, sync_channel};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn a_report_that_blocks_does_not_block_an_urgent_thread() {
        static REPORTS: Reporter = Reporter::new();
        let (block, blocked) = sync_channel::<()>(0);
        let (done, is_done) = channel();
        let started = done.clone();
        REPORTS.push(Box::new(move || {
            started.send(0).expect("the receiver is alive");
            let _ = blocked.recv();
        }));
        assert_eq!(is_done.recv_timeout(TIMEOUT), Ok(0));
        REPORTS.flush(Duration::from_millis(1));
        REPORTS.push(Box::new(|| panic!("a recorder may panic")));
        let reported = done.clone();
        REPORTS.push(Box::new(move || {
            reported.send(1).expect("the receiver is alive");
        }));
        for _ in 0..2 * MAX_QUEUED_REPORTS {
            REPORTS.push(Box::new(|| {}));
        }
        let dropped = REPORTS.queue().dropped;
        assert!(dropped >= MAX_QUEUED_REPORTS as u64, "{dropped}");
        drop(block);
        assert_eq!(is_done.recv_timeout(TIMEOUT), Ok(1));
        // A new report must also wake the thread after it has drained the queue and gone idle.
        while REPORTS.queue().thread != Thread::Waiting {
            thread::yield_now();
        }
        REPORTS.push(Box::new(move || {
            done.send(2).expect("the receiver is alive");
        }));
        REPORTS.flush(TIMEOUT);
        assert_eq!(is_done.try_recv(), Ok(2));
    }

    #[test]
    fn other_threads_report_at_once() {
        let here = thread::current().id();
        let (done, is_done) = channel();
        let told = done.clone();
        report(move || {
            told.send(thread::current().id())
                .expect("the receiver is alive");
        });
        assert_eq!(is_done.try_recv(), Ok(here));
        queue_reports_on_this_thread();
        report(move || {
            done.send(thread::current().id())
                .expect("the receiver is alive");
        });
        assert_ne!(is_done.recv_timeout(TIMEOUT), Ok(here));
    }
}
