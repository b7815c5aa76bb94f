//! Discovers a group's primary through its sentinels.
//!
//! Each failover creates a configuration with a higher epoch. The newest configuration is adopted immediately, even if
//! only one sentinel reports it. An older one is adopted only if a majority reports it, which means that the group was
//! recreated. If no sentinel responds, an open connection stays in use.
//!
//! A failover can lose the last writes. With the [`replicas`](super::replicas) option, a lock counts only after
//! replicas have confirmed it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::{RedisError, Value};
use tokio::time::{sleep, timeout};

use super::config::{Sentinels, ServerConfig};
use super::connection::{
    Address, Connection, Evidence, NameLookup, RunningDriver, Timeouts, Transport, explain,
};
use super::unexpected::NOT_REDIS;
use crate::node::ServerErrorKind;
use crate::node::connect_error::{ConnectError, DownCause};

/// How often the sentinels are polled while the primary is connected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for querying one sentinel, including the time to connect.
const TIMEOUT: Duration = Duration::from_secs(1);

const TIMEOUTS: Timeouts = Timeouts {
    request: TIMEOUT,
    silent: TIMEOUT,
    closed: Duration::from_secs(2),
    closed_in_handshake: Duration::from_secs(2),
};

/// A group's primary and configuration epoch, as reported by a sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    epoch: u64,
    pub(super) primary: Address,
}

/// The sentinels of a group, and the last configuration that was used.
pub(super) struct Group<'a> {
    sentinels: Vec<Sentinel<'a>>,
    current: Option<Configuration>,
}

impl<'a> Group<'a> {
    pub(super) fn new(config: &'a ServerConfig, group: &'a Sentinels) -> Self {
        let sentinel = |host| Sentinel {
            host,
            group,
            config,
            lookup: NameLookup::default(),
            connection: None,
            has_responded: false,
        };
        Self {
            sentinels: group.hosts.iter().map(sentinel).collect(),
            current: None,
        }
    }

    /// Queries all sentinels and returns the configuration to use. Stops waiting as soon as one reports a newer
    /// configuration than the current one, or any configuration if there is none yet.
    pub(super) async fn primary(&mut self) -> Result<Configuration, ConnectError> {
        let current = self.current.clone();
        let majority = self.sentinels.len() / 2 + 1;
        let mut answers = Vec::new();
        let mut errors = Vec::new();
        let mut asked: FuturesUnordered<_> = self.sentinels.iter_mut().map(Sentinel::ask).collect();
        while let Some((host, answer)) = asked.next().await {
            match answer {
                Ok(answer) => {
                    let is_new = current
                        .as_ref()
                        .is_none_or(|current| current.epoch < answer.epoch);
                    answers.push(answer);
                    if is_new {
                        break;
                    }
                }
                Err(error) => errors.push((host, error)),
            }
        }
        drop(asked);
        let chosen = choose(current.as_ref(), &answers, majority);
        self.current = chosen.clone().or(current);
        chosen.ok_or_else(|| combine_errors(&errors))
    }

    /// Polls the sentinels until the primary or its configuration epoch changes.
    pub(super) async fn changed(&mut self) -> &'static str {
        loop {
            sleep(POLL_INTERVAL).await;
            let before = self.current.clone();
            if self.primary().await.is_ok() && self.current != before {
                return "its sentinels name another primary";
            }
        }
    }
}

/// Chooses between the current configuration and those that the sentinels reported. Returns `None` if none responded.
fn choose(
    current: Option<&Configuration>,
    answers: &[Configuration],
    majority: usize,
) -> Option<Configuration> {
    let newest = answers.iter().rev().max_by_key(|answer| answer.epoch)?;
    let count = answers.iter().filter(|answer| *answer == newest).count();
    let stays = |current: &&Configuration| {
        let is_old = newest.epoch < current.epoch && count < majority;
        // Two manual failovers can create different configurations with the same epoch.
        is_old || (newest.epoch == current.epoch && answers.contains(current))
    };
    current.filter(stays).or(Some(newest)).cloned()
}

fn combine_errors(errors: &[(&Address, ConnectError)]) -> ConnectError {
    let causes = || errors.iter().map(|(_, error)| error.cause);
    let first = causes().next().unwrap_or_default();
    let cause = if causes().any(|cause| cause == DownCause::UnknownGroup) {
        DownCause::UnknownGroup
    } else if first != DownCause::Other && causes().all(|cause| cause == first) {
        first
    } else {
        DownCause::Sentinels
    };
    let errors = errors
        .iter()
        .map(|(host, error)| format!("{host}: {error}"));
    let errors = errors.collect::<Vec<_>>().join("; ");
    cause.because(format!("no sentinel named the primary: {errors}"))
}

struct Sentinel<'a> {
    host: &'a Address,
    group: &'a Sentinels,
    config: &'a ServerConfig,
    lookup: NameLookup,
    connection: Option<(Connection, Arc<Evidence>, RunningDriver)>,
    has_responded: bool,
}

impl<'a> Sentinel<'a> {
    async fn ask(&mut self) -> (&'a Address, Result<Configuration, ConnectError>) {
        let answer = timeout(TIMEOUT, self.answer()).await;
        self.has_responded |= matches!(answer, Ok(Ok(_)));
        let answer = answer.unwrap_or_else(|_| {
            let hint = match self.connection {
                Some(_) => self.config.tls_hint(self.host, self.has_responded),
                None => "",
            };
            Err(DownCause::Silent.because(format!("no answer in {TIMEOUT:.0?}{hint}")))
        });
        if answer.is_err() {
            self.connection = None;
        }
        (self.host, answer)
    }

    async fn answer(&mut self) -> Result<Configuration, ConnectError> {
        let mut pipeline = redis::pipe();
        let login = &self.group.login;
        let is_new = self.connection.is_none();
        if is_new {
            let transport = Transport::connect(
                self.host,
                self.config.tls.as_ref(),
                &mut self.lookup,
                TIMEOUT,
            )
            .await?;
            let evidence = transport.evidence();
            let (connection, driver) = Connection::new(transport, TIMEOUTS, |_, _| {});
            let running = self.config.drivers.run(driver, Arc::clone(&evidence));
            self.connection = Some((connection, evidence, running));
            if let Some(password) = login.password() {
                pipeline.cmd("AUTH").arg(login.username()).arg(password);
            }
        }
        let Some((connection, evidence, _)) = &self.connection else {
            return Err("not connected yet".into());
        };
        let logins = pipeline.len();
        // Read the epoch before and after the address, to detect a failover in between.
        for question in ["MASTER", "GET-MASTER-ADDR-BY-NAME", "MASTER"] {
            let question = pipeline.cmd("SENTINEL").arg(question);
            question.arg(&self.group.group);
        }
        let answers = connection.send_all(&pipeline).await;
        let answers = answers.and_then(|answers| {
            let answers = answers.into_iter().map(Value::extract_error);
            answers.collect::<Result<Vec<_>, RedisError>>()
        });
        let (kind, error) = match answers {
            Ok(answers) => {
                if is_new {
                    self.lookup.dialer.mark_responsive();
                }
                return read(answers.get(logins..).unwrap_or_default());
            }
            Err(error) => (
                ServerErrorKind::read(&super::connection::text(&error)),
                explain(&error, evidence, login),
            ),
        };
        let cause = match error.cause {
            DownCause::Login | DownCause::NotPermitted => DownCause::SentinelLogin,
            _ if kind == ServerErrorKind::UnknownGroup => DownCause::UnknownGroup,
            _ if kind == ServerErrorKind::UnknownCommand => DownCause::NotSentinel,
            cause => cause,
        };
        if error.cause == DownCause::Login {
            let hint = "sentinels use `sentinel_user` and `sentinel_password` in the URL";
            return Err(cause.because(format!("{} ({hint})", error.reason)));
        }
        Err(cause.because(error.reason))
    }
}

fn read(answers: &[Value]) -> Result<Configuration, ConnectError> {
    let not_redis = || DownCause::NotRedis.because(NOT_REDIS);
    let [before, Value::Array(address), after] = answers else {
        return Err(not_redis());
    };
    let (Some(before), Some(after), [host, port]) = (epoch(before), epoch(after), &**address)
    else {
        return Err(not_redis());
    };
    if before != after {
        return Err(DownCause::Sentinels.because("it is changing its configuration"));
    }
    let port = text(port).and_then(|port| port.parse().ok());
    let (host, port) = text(host).zip(port).ok_or_else(not_redis)?;
    Ok(Configuration {
        epoch: before,
        primary: Address::Tcp(host.to_ascii_lowercase(), port),
    })
}

/// Extracts `config-epoch` from a `SENTINEL MASTER` response, which is a flat list of names and values.
fn epoch(fields: &Value) -> Option<u64> {
    let Value::Array(fields) = fields else {
        return None;
    };
    let (pairs, _) = fields.as_chunks();
    let [_, epoch] = pairs
        .iter()
        .find(|[name, _]| text(name) == Some("config-epoch"))?;
    text(epoch)?.parse().ok()
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a shorthand such as `A1`, which means primary A at epoch 1.
    fn configuration(answer: &str) -> Configuration {
        let (primary, epoch) = answer.split_at(1);
        Configuration {
            epoch: epoch.parse().expect("a number"),
            primary: Address::Tcp(primary.to_owned(), 6379),
        }
    }

    #[test]
    fn the_newest_configuration_wins_unless_a_majority_names_an_older_one() {
        for (current, answers, expected) in [
            ("", "", ""),
            ("", "A1", "A1"),
            ("", "A1 A1 B2", "B2"),
            ("B2", "", ""),
            ("B2", "A1", "B2"),
            ("B2", "A1 B2", "B2"),
            ("B2", "A1 A1", "A1"),
            ("B2", "A1 A1 B2", "B2"),
            ("B2", "A3", "A3"),
            // Two manual failovers at the same time.
            ("B2", "A2 B2 A2", "B2"),
            ("B2", "A2", "A2"),
        ] {
            let answers: Vec<_> = answers.split_whitespace().map(configuration).collect();
            let current = (!current.is_empty()).then(|| configuration(current));
            let expected = (!expected.is_empty()).then(|| configuration(expected));
            assert_eq!(
                choose(current.as_ref(), &answers, 2),
                expected,
                "{answers:?}"
            );
        }
    }

    fn array(fields: &[&str]) -> Value {
        let bulk = |field: &&str| Value::BulkString(field.as_bytes().to_vec());
        Value::Array(fields.iter().map(bulk).collect())
    }

    fn group(epoch: &str) -> Value {
        array(&["name", "config-epoch", "config-epoch", epoch])
    }

    #[test]
    fn an_answer_in_the_middle_of_a_change_is_not_used() {
        let address = || array(&["Redis-1.example", "7000"]);
        let found = read(&[group("3"), address(), group("3")]).expect("a good answer");
        assert_eq!(found.epoch, 3);
        assert_eq!(found.primary.to_string(), "redis-1.example:7000");
        let changing = read(&[group("3"), address(), group("4")]);
        let changing = changing.expect_err("two configurations");
        assert_eq!(changing.cause, DownCause::Sentinels);
        for nonsense in [
            &[group("3"), Value::Nil, group("3")][..],
            &[group("x"), address(), group("x")],
            &[group("3"), array(&["host"]), group("3")],
            &[group("3"), array(&["host", "port"]), group("3")],
            &[array(&["config-epoch"]), address(), group("3")],
            &[Value::Okay, address(), Value::Okay],
            &[],
        ] {
            let error = read(nonsense).expect_err("not from a sentinel");
            assert_eq!(error.cause, DownCause::NotRedis, "{nonsense:?}");
        }
    }
}
