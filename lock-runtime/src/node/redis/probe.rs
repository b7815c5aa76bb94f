//! Polls a connected server, to measure latency and to detect a broken connection, a restart or a failover before a
//! request needs it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::info::{Identity, SECTIONS, is_replica};
use super::server::Server;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Server {
    /// Polls the server until there is a reason to reconnect, and returns that reason.
    pub(super) async fn probe(&self) -> &'static str {
        let has_restart_guard = self.config.max_ttl.is_some();
        let is_cluster = self.config.cluster_refresh.is_some();
        if has_restart_guard && self.identity.is_known() {
            self.probe_for_restart().await
        } else if !is_cluster && self.identity.run_id.is_some() {
            self.probe_lone_server().await
        } else {
            self.probe_latency().await
        }
    }

    /// Returns if the server was demoted or promoted, or has restarted behind a proxy that kept the connection open.
    async fn probe_for_restart(&self) -> &'static str {
        let mut before = self.identity.clone();
        loop {
            sleep(PROBE_INTERVAL).await;
            let sent = Instant::now();
            let Some(info) = self.identity_and_role().await else {
                continue;
            };
            let identity = Identity::read(&info);
            if identity.has_restarted_since(&before) {
                return "it restarted or was replaced behind a proxy";
            }
            if self.guard.has_role_changed(&info) {
                return "it is a replica, or has been one";
            }
            before = identity;
            self.sample_latency(sent).await;
        }
    }

    /// Keeps `store_id` current for a manager's only node, and returns if that server was demoted. Another `run_id` is no
    /// reason to reconnect, because a lone server votes at once anyway.
    async fn probe_lone_server(&self) -> &'static str {
        loop {
            sleep(PROBE_INTERVAL).await;
            let sent = Instant::now();
            if let Some(info) = self.identity_and_role().await
                && let Some(run_id) = Identity::read(&info).run_id
            {
                let store_id = self.config.store_id(Some(&run_id));
                // A replica with another id is ignored, because a proxy may send `INFO` to any of its servers.
                if !is_replica(&info) {
                    self.store_id.store(store_id, Ordering::Relaxed);
                } else if store_id == self.store_id.load(Ordering::Relaxed) {
                    return "it is a replica now";
                }
            }
            self.sample_latency(sent).await;
        }
    }

    /// Never returns.
    async fn probe_latency(&self) -> &'static str {
        loop {
            sleep(PROBE_INTERVAL).await;
            let sent = Instant::now();
            // The result is not needed, because the connection closes itself if no response arrives.
            let _ = self.send(&redis::cmd("PING")).await;
            self.sample_latency(sent).await;
        }
    }

    /// Returns the `INFO` [sections](SECTIONS), or `None` if the server rejects them or does not respond.
    async fn identity_and_role(&self) -> Option<String> {
        let mut pipeline = redis::pipe();
        for section in SECTIONS {
            pipeline.cmd("INFO").arg(section);
        }
        let responses = self.send_each(&pipeline).await.ok()?;
        let sections = responses
            .into_iter()
            .map(|section| redis::from_redis_value(section.ok()?).ok())
            .collect::<Option<Vec<String>>>()?;
        Some(sections.join("\n"))
    }
}
