//! A simulated client process. Each has its own runtime, whose clock advances only while the client runs, so the client
//! can be paused between any two tasks.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::runtime::Runtime;
use tokio::time::{Sleep, sleep_until};

use super::clock::Clock;
use super::network::Shared;
use super::world::Task;

#[derive(Debug)]
pub(super) struct Client {
    number: usize,
    pub(super) workers: usize,
    runtime: Runtime,
    clock: Clock,
    shared: Arc<Shared>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Client {
    /// Spawns the workers. They start with the first [`run`](Self::run).
    pub(super) fn new(
        number: usize,
        shared: &Arc<Shared>,
        workers: impl FnOnce(Clock) -> Vec<Task>,
    ) -> Self {
        let (clock, runtime) = Clock::with_runtime();
        let entered = runtime.enter();
        let tasks = workers(clock);
        let workers = tasks.len();
        for worker in tasks {
            runtime.spawn(worker);
        }
        drop(entered);
        Self {
            number,
            workers,
            runtime,
            clock,
            shared: Arc::clone(shared),
            timer: None,
        }
    }

    /// Runs the client until its next message may arrive or it is paused. Returns the time at which it stopped.
    pub(super) fn run(&mut self, from: u64) -> u64 {
        self.runtime.block_on(Run {
            client: self.number,
            clock: self.clock,
            shared: &self.shared,
            timer: &mut self.timer,
            from,
        })
    }

    /// Shuts the client down, and returns how many of its tasks were still alive.
    pub(super) fn end(self) -> usize {
        let tasks = self.runtime.metrics().num_alive_tasks();
        if tasks > 0 {
            // Leak the tasks, because dropping them would release their leases on real threads.
            std::mem::forget(self.runtime);
        }
        tasks
    }
}

struct Run<'a> {
    client: usize,
    clock: Clock,
    shared: &'a Shared,
    timer: &'a mut Option<Pin<Box<Sleep>>>,
    from: u64,
}

impl Run<'_> {
    /// Reports the remaining time of each of the client's valid leases to the recorder.
    fn check_leases(&self, now: u64) {
        let leases = self
            .shared
            .network()
            .recorder
            .valid_leases(self.client, now);
        for (id, lease) in leases {
            let remaining = lease.remaining();
            let recorder = &mut self.shared.network().recorder;
            recorder.record_remaining(&[id], now, remaining);
        }
    }
}

impl Future for Run<'_> {
    type Output = u64;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<u64> {
        let this = self.get_mut();
        this.clock.advance_to(this.from);
        loop {
            let now = this.clock.now();
            this.check_leases(now);
            let wake_at = {
                let mut network = this.shared.network();
                let end = network.can_run_until(this.client);
                if end <= now {
                    return Poll::Ready(now);
                }
                let status = &mut network.clients[this.client];
                status.runs_until = end;
                status.waker = Some(context.waker().clone());
                let next_check = network.recorder.next_check(this.client, now);
                this.clock.at(next_check.unwrap_or(end).min(end))
            };
            let timer = this
                .timer
                .get_or_insert_with(|| Box::pin(sleep_until(wake_at)));
            if timer.deadline() != wake_at {
                timer.as_mut().reset(wake_at);
            }
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
        }
    }
}
