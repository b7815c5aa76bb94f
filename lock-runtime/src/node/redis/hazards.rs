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
use super::info::{Info, read_info};
use super::server::Server;
use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::risks::Risk;
use crate::telemetry::{log_or_print, report};

/// How often a connected server's memory settings are read, because they can change without a new connection.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// What a process has seen of a server across its connections.
#[derive(Debug, Default)]
pub(super) struct Hazards {
    was_used: bool,
    /// The server's risks that the operator has not accepted.
    known: Vec<Risk>,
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
        let (info, risks) = self.find(config, memory);
        self.was_used |= config.was_used.load(Ordering::Relaxed);
        if !self.was_used && !risks.is_empty() {
            return Err(DownCause::Unsafe.because(explain(config, &info, &risks)));
        }
        self.was_used = true;
        self.log_change(config, &info, risks);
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
                let (info, risks) = self.find(config, &memory);
                self.log_change(config, &info, risks);
            }
        }
    }

    fn find(&self, config: &ServerConfig, memory: &str) -> (Info, Vec<Risk>) {
        let info = read_info(&format!("{}\n{memory}", self.info));
        let risks = info.risks(config.max_ttl.is_some());
        let risks = risks.filter(|risk| !config.accepted.contains(*risk));
        (info, risks.collect())
    }

    fn log_change(&mut self, config: &ServerConfig, info: &Info, risks: Vec<Risk>) {
        if risks.iter().any(|risk| !self.known.contains(risk)) {
            let (node, reason) = (Arc::clone(&config.name), explain(config, info, &risks));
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
        self.known = risks;
    }
}

fn explain(config: &ServerConfig, info: &Info, risks: &[Risk]) -> String {
    let reason = |risk: &Risk| match risk {
        Risk::Eviction if info.hides_policy() => {
            "its eviction policy cannot be read, so it may delete a held lock or a job's last run; permit +info"
        }
        Risk::Eviction => {
            "it evicts keys when its memory is full, so a lock can have two holders and a job can run again; use a Redis that holds no cache, with maxmemory-policy noeviction"
        }
        _ => {
            "its INFO is forbidden or does not show restarts, so it can grant a held lock again; permit +info"
        }
    };
    let reasons: Vec<_> = risks.iter().map(reason).collect();
    let accepted = config.accepted.with(risks.iter().copied());
    let first = if risks.contains(&Risk::Eviction) && info.hides_policy() {
        "confirm that maxmemory-policy is noeviction and "
    } else {
        ""
    };
    format!(
        "{}, or {first}accept that with {}",
        reasons.join("; also, "),
        accepted.setting()
    )
}
