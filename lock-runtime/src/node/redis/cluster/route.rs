//! Finds the server for a request.
//!
//! In a Cluster, a server redirects a request if it does not have the slot of the key. The request was not executed
//! then. It is sent on within its deadline, if its caller still needs it.
//!
//! A release must find the lock that an earlier request has taken. If both go to the same server, they arrive in order.
//! If only the first one was redirected, the release is redirected in the same way. If it does not find the server in
//! time, it is repeated until the TTL of the lock is over.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};
use tokio::time::{Instant, sleep};

use super::topology::Redirect;
use super::{Cluster, Share};
use crate::node::connect_error::ConnectError;
use crate::node::redis::keys;
use crate::node::redis::keys::SLOTS;
use crate::node::redis::managed_connection::ManagedConnection;
use crate::node::redis::server::Server;
use crate::node::{Deadline, NodeError, RefusalKind};
use crate::util::time::Backoff;

/// How often a request is redirected. While a slot moves, it happens twice. If it happens more often, the servers
/// disagree.
const MAX_REDIRECTS: u32 = 6;

/// The pause before a request is sent again to servers that are moving the slot, or disagree.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(10));

/// The servers of a node.
#[derive(Clone)]
pub(in crate::node::redis) enum Servers {
    One(Arc<ManagedConnection>),
    Cluster(Arc<Cluster>),
}

impl Servers {
    /// The servers that can have locks with this prefix.
    pub(in crate::node::redis) async fn wait_for_shares(
        &self,
        prefix: &str,
        deadline: Deadline,
    ) -> Result<Vec<Share>, ConnectError> {
        if let Self::Cluster(cluster) = self {
            cluster.wait_for_slots(deadline).await?;
        }
        Ok(self.shares(prefix))
    }

    /// The servers that have the keys with this prefix, as far as they are known.
    pub(in crate::node::redis) fn shares(&self, prefix: &str) -> Vec<Share> {
        match self {
            Self::One(server) => vec![Share {
                server: Arc::clone(server),
                slots: usize::from(SLOTS),
                slot: None,
            }],
            Self::Cluster(cluster) => cluster.shares(prefix),
        }
    }

    /// `accepts_silent`: the request also goes to a server that is silent. It is executed after the earlier ones.
    pub(in crate::node::redis) fn route(&self, key: &str, accepts_silent: bool) -> Route<'_> {
        let (min, max) = PAUSE;
        Route {
            servers: self,
            slot: keys::slot(key),
            accepts_silent,
            waits_for_failover: true,
            next: None,
            last: None,
            redirects: 0,
            pauses: Backoff::new(min, max),
        }
    }
}

pub(in crate::node::redis) struct Route<'a> {
    servers: &'a Servers,
    slot: u16,
    accepts_silent: bool,
    /// If its server is down, the request waits for another one until its deadline.
    pub(in crate::node::redis) waits_for_failover: bool,
    /// The server that a redirect has named, and whether the slot is still moving there.
    next: Option<(Arc<ManagedConnection>, bool)>,
    last: Option<Arc<ManagedConnection>>,
    redirects: u32,
    pauses: Backoff,
}

impl Route<'_> {
    /// The server for the request. `true`: the slot is moving there, so `ASKING` has to come first.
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
                    server.answers()?;
                }
                Ok(server)
            });
            let timeouts = if self.waits_for_failover {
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
                    if !is_asking && cluster.is_replaced(self.slot, &managed, timeouts).await => {}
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

    /// Returns true if the request was not executed, and has to be sent again.
    pub(in crate::node::redis) async fn follow(
        &mut self,
        error: &NodeError,
        deadline: Deadline,
    ) -> bool {
        let (Some(kind), Servers::Cluster(cluster)) = (error.refusal(), self.servers) else {
            return false;
        };
        // A failover may end in time, and so may the move of a slot.
        let is_down = *kind == RefusalKind::ClusterDown;
        if is_down {
            cluster.refresh();
        }
        if is_down || *kind == RefusalKind::TryAgain {
            self.redirects = 0;
            return self.pause(deadline).await;
        }
        let last = self.last.as_ref().and_then(|last| last.address());
        let redirect = last.and_then(|last| Redirect::read(kind, last));
        let (address, is_asking) = match &redirect {
            Some(Redirect::Moved(address)) => (address, false),
            Some(Redirect::Ask(address)) => (address, true),
            None => return false,
        };
        let Some(server) = cluster.named(address) else {
            return false;
        };
        if !is_asking {
            cluster.moved(self.slot, &server);
        }
        self.next = Some((server, is_asking));
        self.redirects += 1;
        match self.redirects {
            MAX_REDIRECTS.. => false,
            // The servers will agree in a moment.
            3.. => self.pause(deadline).await,
            _ => Instant::now() < deadline.at(),
        }
    }

    /// Returns false if there would be too little time for an answer.
    async fn pause(&mut self, deadline: Deadline) -> bool {
        let pause = self.pauses.next();
        let with_answer = pause.saturating_add(deadline.timeout() / 4);
        let until = Instant::now().checked_add(with_answer);
        if until.is_none_or(|until| until >= deadline.at()) {
            return false;
        }
        sleep(pause).await;
        true
    }

    /// Sends several commands for one key. Returns the server and its answers. The first answer shows whether the
    /// server has the key.
    pub(in crate::node::redis) async fn send(
        &mut self,
        commands: &Pipeline,
        deadline: Deadline,
    ) -> Result<(Arc<Server>, Vec<Result<Value, NodeError>>), NodeError> {
        loop {
            let (server, is_asking) = self.server(deadline).await?;
            let answers = send_each(&server, is_asking, commands).await?;
            match answers.first() {
                Some(Err(error)) if self.follow(error, deadline).await => {}
                _ => return Ok((server, answers)),
            }
        }
    }
}

/// Sends several commands. Each has its own answer or error.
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
