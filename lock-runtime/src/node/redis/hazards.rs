//! Refuses a server on which a lock can have two holders, unless the operator has accepted that risk.
//!
//! A node that this process has already used only causes an error in the log. A refusal therefore halts a rollout, but
//! never stops a running service.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::config::ServerConfig;
use super::info::read_info;
use super::server::Server;
use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::risks::{Hazard, Risk};
use crate::telemetry::{log_or_print, report};

/// How often a connected server's memory settings are read, because they can change without a new connection.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// What a process has seen of a server across its connections.
#[derive(Debug, Default)]
pub(super) struct Hazards {
    was_used: bool,
    /// The server's hazards that the operator has not accepted.
    known: Vec<Hazard>,
    /// The `INFO` sections of the last handshake, apart from `memory`.
    info: String,
    shows_memory: bool,
}

impl Hazards {
    /// Decides from a handshake's `INFO` sections whether the server may be used.
    pub(super) fn admit(
        &mut self,
        config: &ServerConfig,
        info: &str,
        memory: &str,
    ) -> Result<(), ConnectError> {
        info.clone_into(&mut self.info);
        self.shows_memory = !memory.is_empty();
        let hazards = self.find(config, memory);
        self.was_used |= config.was_used.load(Ordering::Relaxed);
        if !self.was_used && !hazards.is_empty() {
            return Err(DownCause::Unsafe.because(explain(config, &hazards)));
        }
        self.was_used = true;
        self.log_change(config, hazards);
        Ok(())
    }

    /// Logs an error whenever the connected server begins to evict keys. Never returns.
    pub(super) async fn watch(&mut self, server: &Server) -> &'static str {
        let config = &server.config;
        if !self.shows_memory || config.accepted.contains(Risk::Eviction) {
            return pending().await;
        }
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(memory) = server.send(redis::cmd("INFO").arg("memory")).await
                && let Ok(memory) = redis::from_redis_value::<String>(memory)
            {
                self.log_change(config, self.find(config, &memory));
            }
        }
    }

    fn find(&self, config: &ServerConfig, memory: &str) -> Vec<Hazard> {
        let info = read_info(&format!("{}\n{memory}", self.info));
        let hazards = info.hazards(config.max_ttl.is_some());
        hazards
            .filter(|it| !config.accepted.contains(it.risk()))
            .collect()
    }

    fn log_change(&mut self, config: &ServerConfig, hazards: Vec<Hazard>) {
        if hazards.iter().any(|it| !self.known.contains(it)) {
            let (node, reason) = (Arc::clone(&config.name), explain(config, &hazards));
            report(move || {
                let (node, reason) = (&*node, &*reason);
                log_or_print!(
                    error,
                    node,
                    reason,
                    "lock node has become unsafe; this process still uses it, but a new one refuses it"
                );
            });
        }
        self.known = hazards;
    }
}

fn explain(config: &ServerConfig, hazards: &[Hazard]) -> String {
    let reason = |hazard: &Hazard| {
        let [cause, consequence, remedy] = hazard.texts();
        format!("{cause}, so {consequence}; {remedy}")
    };
    let reasons: Vec<_> = hazards.iter().map(reason).collect();
    let accepted = config.accepted.with(hazards.iter().map(|it| it.risk()));
    let acceptance = Hazard::acceptance(hazards, &accepted.setting());
    format!("{}, or {acceptance}", reasons.join("; also, "))
}
