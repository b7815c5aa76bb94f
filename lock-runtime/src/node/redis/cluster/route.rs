//! Routes a request to the server that stores its key.
//!
//! A Cluster server that does not own the key's slot responds with a redirect and does not execute the request. The
//! request then follows the redirect, provided that its deadline has not passed and its caller still needs it.
//!
//! A release must find the lock that an earlier acquire took. If both go to the same server, they arrive in order, and
//! if that server redirects the acquire, it redirects the release in the same way. A release that does not reach the
//! right server in time is retried until the lock expires.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};
use tokio::time::{Instant, sleep};

use super::topology::Redirect;
use super::{Cluster, Shard};
use crate::node::connect_error::ConnectError;
use crate::node::redis::keys;
use crate::node::redis::keys::SLOTS;
use crate::node::redis::managed_connection::ManagedConnection;
use crate::node::redis::server::Server;
use crate::node::{Deadline, NodeError, ServerErrorKind};
use crate::util::time::Backoff;

/// The number of consecutive redirects at which a request fails. A slot migration causes up to two, and more mean that
/// the servers disagree about the slot's owner.
const MAX_REDIRECTS: u32 = 6;

/// The minimum and maximum backoff before resending a request while its slot migrates, the cluster is down, or the
/// servers disagree about the slot's owner.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(10));

/// The servers behind a node: a single primary, or a Cluster.
#[derive(Clone)]
pub(in crate::node::redis) enum Servers {
    One(Arc<ManagedConnection>),
    Cluster(Arc<Cluster>),
}

impl Servers {
    /// Returns the servers that can store locks with this prefix, waiting for a Cluster's first slot map if necessary.
    pub(in crate::node::redis) async fn wait_for_shards(
        &self,
        prefix: &str,
        deadline: Deadline,
    ) -> Result<Vec<Shard>, ConnectError> {
        if let Self::Cluster(cluster) = self {
            cluster.wait_for_slots(deadline).await?;
        }
        Ok(self.shards(prefix))
    }

    /// Returns the currently known servers that can store locks with this prefix.
    pub(in crate::node::redis) fn shards(&self, prefix: &str) -> Vec<Shard> {
        match self {
            Self::One(server) => vec![Shard {
                server: Arc::clone(server),
                slots: usize::from(SLOTS),
                slot: None,
            }],
            Self::Cluster(cluster) => cluster.shards(prefix),
        }
    }

    /// Starts routing a request for `key`. With `accepts_silent`, the request is sent even to an unresponsive server,
    /// where it queues behind the earlier requests.
    pub(in crate::node::redis) fn route(&self, key: &str, accepts_silent: bool) -> Route<'_> {
        let (min, max) = RETRY_BACKOFF;
        Route {
            servers: self,
            slot: keys::slot(key),
            accepts_silent,
            waits_for_failover: true,
            next: None,
            last: None,
            redirects: 0,
            backoff: Backoff::new(min, max),
        }
    }
}

pub(in crate::node::redis) struct Route<'a> {
    servers: &'a Servers,
    slot: u16,
    accepts_silent: bool,
    /// Whether to wait, up to the deadline, for a new owner of the slot if the current one is down.
    pub(in crate::node::redis) waits_for_failover: bool,
    /// The target of a pending redirect, and whether the redirect was an `ASK`.
    next: Option<(Arc<ManagedConnection>, bool)>,
    last: Option<Arc<ManagedConnection>>,
    redirects: u32,
    backoff: Backoff,
}

impl Route<'_> {
    /// Returns the server for the next attempt, and whether `ASKING` must precede the request because the slot is still
    /// migrating there.
    pub(in crate::node::redis) async fn server(
        &mut self,
        deadline: Deadline,
    ) -> Result<(Arc<Server>, bool), NodeError> {
        loop {
            let (managed, is_asking) = match (self.next.take(), self.servers) {
                (Some(next), _) => next,
                (None, Servers::One(managed)) => (Arc::clone(managed), false),
                (None, Servers::Cluster(cluster)) => {
                    (cluster.owner(self.slot, deadline).await?, false)
                }
            };
            let server = managed.server(deadline).await.map_err(NodeError::from);
            let server = server.and_then(|server| {
                if !self.accepts_silent {
                    server.check_responsive()?;
                }
                Ok(server)
            });
            let failover_deadline = if self.waits_for_failover {
                deadline
            } else {
                Deadline::within(Duration::ZERO)
            };
            match (server, self.servers) {
                (Ok(server), _) => {
                    self.last = Some(managed);
                    return Ok((server, is_asking));
                }
                (Err(_), Servers::Cluster(cluster))
                    if !is_asking
                        && cluster
                            .wait_for_new_owner(self.slot, &managed, failover_deadline)
                            .await => {}
                (Err(NodeError::Failed(failure, reason)), Servers::Cluster(_)) => {
                    let address = managed.address().map(ToString::to_string);
                    let address = address.unwrap_or_default();
                    let reason = format!("{address}, as the cluster announces it: {reason}");
                    return Err(NodeError::Failed(failure, reason.into()));
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Handles a redirect or a transient Cluster error, backing off if necessary. Returns `true` if the caller should
    /// resend the request, which the server has not executed.
    pub(in crate::node::redis) async fn follow(
        &mut self,
        error: &NodeError,
        deadline: Deadline,
    ) -> bool {
        let (Some(kind), Servers::Cluster(cluster)) = (error.server_error(), self.servers) else {
            return false;
        };
        // Retry, because a failover or slot migration may finish before the deadline.
        let is_down = *kind == ServerErrorKind::ClusterDown;
        if is_down {
            cluster.refresh();
        }
        if is_down || *kind == ServerErrorKind::TryAgain {
            self.redirects = 0;
            return self.back_off(deadline).await;
        }
        let last = self.last.as_ref().and_then(|last| last.address());
        let redirect = last.and_then(|last| Redirect::read(kind, last));
        let (address, is_asking) = match &redirect {
            Some(Redirect::Moved(address)) => (address, false),
            Some(Redirect::Ask(address)) => (address, true),
            None => return false,
        };
        let Some(server) = cluster.retain_server(address) else {
            return false;
        };
        if !is_asking {
            cluster.record_move(self.slot, &server);
        }
        self.next = Some((server, is_asking));
        self.redirects += 1;
        match self.redirects {
            MAX_REDIRECTS.. => false,
            // The servers disagree about the slot's owner, so give them time to converge.
            3.. => self.back_off(deadline).await,
            _ => Instant::now() < deadline.at(),
        }
    }

    /// Sleeps before a retry. Returns `false` without sleeping if that would leave too little time for a response.
    async fn back_off(&mut self, deadline: Deadline) -> bool {
        let delay = self.backoff.next();
        let with_answer = delay.saturating_add(deadline.timeout() / 4);
        let until = Instant::now().checked_add(with_answer);
        if until.is_none_or(|until| until >= deadline.at()) {
            return false;
        }
        sleep(delay).await;
        true
    }

    /// Sends a pipeline for one key, following redirects, and returns the final server and its responses. Only the
    /// first response is checked for a redirect.
    pub(in crate::node::redis) async fn send(
        &mut self,
        commands: &Pipeline,
        deadline: Deadline,
    ) -> Result<(Arc<Server>, Vec<Result<Value, NodeError>>), NodeError> {
        self.send_with(|_| commands, deadline).await
    }

    /// Like [`send`](Self::send), for a pipeline that depends on the server.
    pub(in crate::node::redis) async fn send_with<P: Borrow<Pipeline>>(
        &mut self,
        commands_for: impl Fn(&Server) -> P,
        deadline: Deadline,
    ) -> Result<(Arc<Server>, Vec<Result<Value, NodeError>>), NodeError> {
        loop {
            let (server, is_asking) = self.server(deadline).await?;
            let commands = commands_for(&server);
            let answers = send_each(&server, is_asking, commands.borrow()).await?;
            match answers.first() {
                Some(Err(error)) if self.follow(error, deadline).await => {}
                _ => return Ok((server, answers)),
            }
        }
    }
}

/// Sends a pipeline and returns one result per command. With `is_asking`, each command is preceded by `ASKING`.
pub(in crate::node::redis) async fn send_each(
    server: &Server,
    is_asking: bool,
    commands: &Pipeline,
) -> Result<Vec<Result<Value, NodeError>>, NodeError> {
    if !is_asking {
        return server.send_each(commands).await;
    }
    let mut all = redis::pipe();
    for command in commands.cmd_iter() {
        all.cmd("ASKING").add_command(command.clone());
    }
    let answers = server.send_each(&all).await?;
    Ok(answers.into_iter().skip(1).step_by(2).collect())
}
