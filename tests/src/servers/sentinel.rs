//! Groups of a primary and its replicas, and the Sentinels that watch them.
//!
//! The Sentinels' initial configuration lists all primaries and replicas, so tests do not have to wait for their
//! discovery.

use crate::certificates::Certificate;
use crate::server::{Options, RedisServer};
use crate::wait::{eventually, eventually_async};
use redis::RedisResult;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a failover may take on a busy machine. The Sentinels have to notice the failure, elect a leader, and
/// sometimes try again.
pub const FAILOVER: Duration = Duration::from_mins(1);

/// How often the Sentinels announce their state. A longer period would delay turning an old primary into a replica.
const PUBLISH_PERIOD: Duration = Duration::from_millis(250);

/// How long a server may be unresponsive before a Sentinel considers it down.
const DOWN_AFTER: Duration = Duration::from_secs(1);

/// Several groups, and the Sentinels that watch them.
#[derive(Debug)]
pub struct SentinelDeployment {
    sentinels: Vec<RedisServer>,
    groups: Vec<Group>,
    login: Option<(String, String)>,
}

/// A primary and its replicas.
#[derive(Debug)]
pub struct Group {
    name: String,
    servers: Vec<RedisServer>,
}

/// The settings of the groups and Sentinels. See [`SentinelDeployment::options`].
#[derive(Clone, Debug)]
pub struct SentinelOptions {
    groups: usize,
    replicas: usize,
    sentinels: usize,
    server: Options,
    /// Additional lines for the configuration of the Sentinels.
    configuration: Vec<String>,
    sentinel_server: Options,
    password: Option<String>,
    login: Option<(String, String)>,
}

impl SentinelOptions {
    /// The number of groups.
    #[must_use]
    pub fn groups(mut self, groups: usize) -> Self {
        self.groups = groups;
        self
    }

    /// The number of replicas in each group.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// The number of Sentinels.
    #[must_use]
    pub fn sentinels(mut self, sentinels: usize) -> Self {
        self.sentinels = sentinels;
        self
    }

    /// Adds a setting to all servers.
    #[must_use]
    pub fn argument(mut self, name: &str, value: &str) -> Self {
        self.server = self.server.argument(name, value);
        self
    }

    /// Gives clients one more permission on the servers, in addition to the documented ones.
    #[must_use]
    pub fn also_permitted(mut self, rule: &str) -> Self {
        self.server = self.server.also_permitted(rule);
        self
    }

    /// Requires TLS for connections between clients, servers and Sentinels.
    #[must_use]
    pub fn behind_tls(mut self, servers: &Certificate, sentinels: &Certificate) -> Self {
        self.server = self.server.behind_tls(servers);
        self.sentinel_server = self.sentinel_server.behind_tls(sentinels);
        self
    }

    /// Sets the password that the servers require.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.server = self
            .server
            .password(password)
            .argument("--masterauth", password);
        self.password = Some(password.to_owned());
        self
    }

    /// Makes the Sentinels require a login, for a user with only the permissions that the library needs.
    #[must_use]
    pub fn sentinel_login(mut self, user: &str, password: &str) -> Self {
        let permissions =
            "resetchannels -@all +hello +ping +sentinel|master +sentinel|get-master-addr-by-name";
        self.configuration = vec![
            format!("user {user} on >{password} {permissions}"),
            // The test harness and the other Sentinels use the default user.
            format!("requirepass {HARNESS_PASSWORD}"),
            format!("sentinel sentinel-pass {HARNESS_PASSWORD}"),
        ];
        self.login = Some((user.to_owned(), password.to_owned()));
        self
    }

    /// Starts the servers and Sentinels, and waits until each Sentinel knows all of them.
    pub async fn start(self) -> SentinelDeployment {
        let options = || {
            self.server
                .clone()
                .argument("--repl-diskless-sync-delay", "0")
        };
        let primaries = RedisServer::start_all((0..self.groups).map(|_| options()));
        let replicas: Vec<_> = primaries
            .iter()
            .flat_map(|primary| (0..self.replicas).map(|_| options().replica_of(primary)))
            .collect();
        let mut replicas = RedisServer::start_all(replicas).into_iter();
        let groups = primaries.into_iter().enumerate();
        let groups: Vec<_> = groups
            .map(|(index, primary)| {
                let mut servers = vec![primary];
                servers.extend(replicas.by_ref().take(self.replicas));
                let name = format!("group-{index}");
                Group { name, servers }
            })
            .collect();
        let configuration = self.configuration_for(&groups);
        let sentinels = (0..self.sentinels).map(|index| {
            let own = format!("sentinel myid {:040x}\n", index + 1);
            let sentinel = self.sentinel_server.clone();
            let sentinel = sentinel.sentinel(own + &configuration);
            if self.login.is_some() {
                sentinel.harness_password(HARNESS_PASSWORD)
            } else {
                sentinel
            }
        });
        let sentinels = RedisServer::start_all(sentinels);
        let deployment = SentinelDeployment {
            sentinels,
            groups,
            login: self.login,
        };
        deployment.wait_until_all_are_known(self.replicas).await;
        deployment
    }

    fn configuration_for(&self, groups: &[Group]) -> String {
        let majority = self.sentinels / 2 + 1;
        let down = DOWN_AFTER.as_millis();
        let mut lines = self.configuration.clone();
        for Group { name, servers } in groups {
            let port = servers[0].port();
            lines.extend([
                format!("sentinel monitor {name} 127.0.0.1 {port} {majority}"),
                format!("sentinel down-after-milliseconds {name} {down}"),
                format!("sentinel failover-timeout {name} 3000"),
            ]);
            let password = self.password.iter();
            lines.extend(password.map(|password| format!("sentinel auth-pass {name} {password}")));
            let replicas = servers[1..].iter().map(RedisServer::port);
            lines.extend(
                replicas.map(|port| format!("sentinel known-replica {name} 127.0.0.1 {port}")),
            );
        }
        lines.join("\n") + "\n"
    }
}

/// The password of the default user, if the Sentinels require a login.
const HARNESS_PASSWORD: &str = "harness";

impl SentinelDeployment {
    /// The default settings: one group of a primary and a replica, and three Sentinels.
    pub fn options() -> SentinelOptions {
        SentinelOptions {
            groups: 1,
            replicas: 1,
            sentinels: 3,
            server: RedisServer::options(),
            configuration: Vec::new(),
            sentinel_server: RedisServer::options(),
            password: None,
            login: None,
        }
    }

    /// The groups.
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    /// The only group.
    pub fn group(&self) -> &Group {
        assert_eq!(self.groups.len(), 1, "there is only one group");
        &self.groups[0]
    }

    /// The Sentinels.
    pub fn sentinels(&self) -> &[RedisServer] {
        &self.sentinels
    }

    /// The URL of a group, with the addresses of all Sentinels.
    pub fn url(&self, group: &Group) -> String {
        let sentinels: Vec<_> = self.sentinels.iter().map(RedisServer::name).collect();
        self.url_by(&sentinels, group)
    }

    /// Returns the URL of a group, with the given Sentinel addresses.
    pub fn url_by(&self, sentinels: &[String], group: &Group) -> String {
        let hosts = sentinels.join(",");
        let login = group.servers[0].login();
        let at_sentinels = self
            .login
            .as_ref()
            .map(|(user, password)| format!("sentinel_user={user}&sentinel_password={password}"));
        let for_tls = group.servers[0].tls_options();
        let scheme = if for_tls.is_some() { "rediss" } else { "redis" };
        let options: Vec<_> = at_sentinels
            .into_iter()
            .chain(for_tls)
            .chain(["replicas=0".to_owned()])
            .collect();
        let url = format!("{scheme}+sentinel://{login}{hosts}/{}", group.name);
        format!("{url}?{}", options.join("&"))
    }

    /// Asks the first Sentinel for a failover, as an operator does, and waits until the group has a new primary.
    pub async fn fail_over(&self, group: &Group) {
        let (sentinel, others) = self.sentinels.split_first().expect("a Sentinel");
        let old = primary(sentinel, group).expect("the Sentinel answers");
        // The other Sentinels are unaware of a manual failover, and would demote the new primary after four publish
        // periods. Lengthen their period until they have learned of the failover.
        for other in others {
            set_publish_period(other, FAILOVER);
        }
        let has_moved = |sentinel| primary(sentinel, group).is_some_and(|port| port != old);
        let what = format!("a failover of {}", group.name);
        eventually(FAILOVER, &what, || {
            if has_moved(sentinel) {
                return Ok(());
            }
            // Repeat the request, because a Sentinel may abort a failover on a busy machine. The request is rejected
            // while a failover is in progress.
            let asked = sentinel.try_command::<()>(&["SENTINEL", "FAILOVER", &group.name]);
            Err(format!("{asked:?}"))
        })
        .await;
        for other in others {
            eventually(FAILOVER, "each Sentinel knows it", || has_moved(other)).await;
            set_publish_period(other, PUBLISH_PERIOD);
        }
    }

    /// Waits until a server other than `old` is the primary, and returns it. A majority of the Sentinels and the server
    /// itself must agree.
    pub async fn moved_from<'a>(&self, group: &'a Group, old: &RedisServer) -> &'a RedisServer {
        let what = format!("{} has another primary than {}", group.name, old.name());
        eventually(FAILOVER, &what, || {
            let reported: Vec<_> = self
                .sentinels
                .iter()
                .map(|sentinel| primary(sentinel, group))
                .collect();
            let new = group.servers.iter().find(|server| {
                let agree = reported
                    .iter()
                    .filter(|reported| **reported == Some(server.port()));
                agree.count() > self.sentinels.len() / 2
            });
            match new {
                Some(new) if new.port() != old.port() && new.is_primary() => Ok(new),
                _ => Err(format!("the Sentinels report {reported:?}")),
            }
        })
        .await
    }

    async fn wait_until_all_are_known(&self, replicas: usize) {
        for sentinel in &self.sentinels {
            set_publish_period(sentinel, PUBLISH_PERIOD);
        }
        for (group, sentinel) in self
            .groups
            .iter()
            .flat_map(|group| self.sentinels.iter().map(move |sentinel| (group, sentinel)))
        {
            let what = format!("{} knows all of {}", sentinel.name(), group.name);
            eventually_async(FAILOVER, &what, || async {
                let reported: RedisResult<BTreeMap<String, String>> =
                    sentinel.try_command(&["SENTINEL", "MASTER", &group.name]);
                let reported = reported.map_err(|error| error.to_string())?;
                let known = |what: &str| reported.get(what).and_then(|count| count.parse().ok());
                let others = known("num-other-sentinels");
                let usable = sentinel.try_command::<String>(&["SENTINEL", "CKQUORUM", &group.name]);
                let flags = reported.get("flags").map(String::as_str);
                if others == Some(self.sentinels.len() - 1)
                    && known("num-slaves") == Some(replicas)
                    && usable.is_ok()
                    && flags == Some("master")
                {
                    Ok(())
                } else {
                    Err(format!("{usable:?} {reported:?}"))
                }
            })
            .await;
        }
        for group in &self.groups {
            for replica in &group.servers[1..] {
                replica.follows(&group.servers[0]).await;
            }
        }
    }
}

impl Group {
    /// The name of the group in the configuration of the Sentinels.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// All servers. The original primary is the first.
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }
}

/// Sets how often a Sentinel announces its state, and makes it poll `INFO` once a second. Versions before 7.0 reject
/// the command and keep announcing every two seconds.
fn set_publish_period(sentinel: &RedisServer, period: Duration) {
    let period = period.as_millis().to_string();
    let command = [
        "SENTINEL",
        "DEBUG",
        "PUBLISH-PERIOD",
        &period,
        "INFO-PERIOD",
        "1000",
    ];
    let _ = sentinel.try_command::<()>(&command);
}

/// The port of the primary, as a Sentinel reports it.
fn primary(sentinel: &RedisServer, group: &Group) -> Option<u16> {
    if !sentinel.is_running() {
        return None;
    }
    let request = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &group.name];
    let reported: RedisResult<(String, u16)> = sentinel.try_command(&request);
    reported.ok().map(|(_, port)| port)
}

impl RedisServer {
    fn replication(&self) -> RedisResult<redis::InfoDict> {
        self.try_command(&["INFO", "replication"])
    }

    /// Whether the server reports that it is a primary.
    pub fn is_primary(&self) -> bool {
        let reported = self.replication().ok();
        reported.and_then(|info| info.get("role")) == Some("master".to_owned())
    }

    /// Waits until this server has fully synchronized with `primary` and is receiving its replication stream.
    #[track_caller]
    pub fn follows(&self, primary: &RedisServer) -> impl Future<Output = ()> {
        let what = format!("{} is a replica of {}", self.name(), primary.name());
        eventually(FAILOVER, &what, || {
            let info = self.replication().map_err(|error| error.to_string())?;
            let reported = |what: &str| info.get::<String>(what).unwrap_or_default();
            let (port, link) = (reported("master_port"), reported("master_link_status"));
            let synced = link == "up" && port == primary.port().to_string();
            // The primary must also list the replica as online, because it streams no changes until then.
            let replicas: String = primary
                .try_command(&["INFO", "replication"])
                .map_err(|error| error.to_string())?;
            let mut lines = replicas.lines();
            let sent = lines.find_map(|line| line.strip_prefix("master_repl_offset:"));
            let caught_up_entry = format!(
                "port={},state=online,offset={},",
                self.port(),
                sent.unwrap_or_default()
            );
            if sent == Some("0") {
                // Advance the replication offset by publishing a message, which leaves no data behind.
                let _ = primary.try_command::<u64>(&["PUBLISH", "unused channel", ""]);
            } else if synced && replicas.contains(&caught_up_entry) {
                return Ok(());
            }
            Err(format!("{link} with {port}; {replicas}"))
        })
    }
}
