//! Parses `CLUSTER SLOTS` responses and redirects.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use redis::Value;

use crate::node::ServerErrorKind;
use crate::node::redis::connection::Address;
use crate::node::redis::keys::SLOTS;

/// The maximum number of primaries, and of replicas, in a cluster. Redis recommends at most 1,000 servers.
pub(super) const MAX_SERVERS: usize = 1000;

/// A parsed `CLUSTER SLOTS` response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::node::redis) struct Topology {
    /// The primary of each range of slots.
    pub(super) owners: Vec<(RangeInclusive<usize>, Address)>,
    pub(super) replicas: Vec<Address>,
}

impl Topology {
    /// Returns the replicas of one slot's primary, from a `CLUSTER SLOTS` response of the server at `asked`.
    pub(in crate::node::redis) fn replicas_of(
        slot: u16,
        answer: Value,
        asked: &Address,
    ) -> Option<Vec<Address>> {
        let ranges = answer.into_sequence().ok()?.into_iter();
        let mut ranges =
            ranges.filter_map(|it| Self::read(&Value::Array(vec![it]), Some(asked)).ok());
        let has_slot = |range: &Self| range.owners.iter().any(|it| it.0.contains(&slot.into()));
        Some(ranges.find(has_slot)?.replicas)
    }

    /// Parses a `CLUSTER SLOTS` response from the server at `asked`, whose host is used for entries without one.
    pub(super) fn read(answer: &Value, asked: Option<&Address>) -> Result<Self, &'static str> {
        const UNREADABLE: &str = "unexpected answer to CLUSTER SLOTS";
        let (Value::Array(ranges), Some(asked)) = (answer, asked) else {
            return Err(UNREADABLE);
        };
        let mut owners = Vec::new();
        let mut replicas = BTreeSet::new();
        let mut served = 0_usize;
        for range in ranges {
            let Value::Array(range) = range else {
                return Err(UNREADABLE);
            };
            let [first, last, primary, others @ ..] = range.as_slice() else {
                return Err(UNREADABLE);
            };
            let (Some(first), Some(last)) = (slot(first), slot(last)) else {
                return Err(UNREADABLE);
            };
            let owner = address(primary, asked).ok_or(
                "a server of the cluster announces no address; set cluster-announce-hostname or cluster-announce-ip on it",
            )?;
            served += (first..=last).count();
            owners.push((first..=last, owner));
            replicas.extend(others.iter().filter_map(|replica| address(replica, asked)));
            // A total above the number of slots means that ranges overlap, which is invalid.
            if served > usize::from(SLOTS) {
                return Err(UNREADABLE);
            }
            if replicas.len() > MAX_SERVERS {
                return Err("the cluster has too many servers");
            }
        }
        let primaries: BTreeSet<_> = owners.iter().map(|(_, owner)| owner).collect();
        match primaries.len() {
            0 => Err("no server of the cluster has slots"),
            1..=MAX_SERVERS => Ok(Self {
                owners,
                replicas: replicas.into_iter().collect(),
            }),
            _ => Err("the cluster has too many servers"),
        }
    }
}

fn slot(value: &Value) -> Option<usize> {
    match value {
        Value::Int(slot) => usize::try_from(*slot)
            .ok()
            .filter(|&slot| slot < usize::from(SLOTS)),
        _ => None,
    }
}

fn address(server: &Value, asked: &Address) -> Option<Address> {
    let Value::Array(server) = server else {
        return None;
    };
    let [host, Value::Int(port), ..] = server.as_slice() else {
        return None;
    };
    let host = match host {
        Value::Nil => "",
        Value::BulkString(host) => std::str::from_utf8(host).ok()?,
        Value::SimpleString(host) => host,
        _ => return None,
    };
    announced(host, u16::try_from(*port).ok()?, asked)
}

fn announced(host: &str, port: u16, asked: &Address) -> Option<Address> {
    match (host, asked) {
        // `?` means that the server is configured to announce a hostname but has none.
        ("?", _) | (_, Address::Unix(_)) => None,
        ("", Address::Tcp(host, _)) => Some(Address::Tcp(host.clone(), port)),
        (host, Address::Tcp(..)) => Some(Address::Tcp(host.to_ascii_lowercase(), port)),
    }
}

/// A response that points to another server instead of executing the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Redirect {
    /// The slot now belongs to this server.
    Moved(Address),
    /// The slot is migrating to this server, and the old owner does not have the key. Applies to one request only.
    Ask(Address),
}

impl Redirect {
    /// Extracts the redirect, if any, from an error returned by the server at `asked`.
    pub(super) fn read(error: &ServerErrorKind, asked: &Address) -> Option<Self> {
        let (kind, target): (fn(Address) -> Self, _) = match error {
            ServerErrorKind::Moved(target) => (Self::Moved, target),
            ServerErrorKind::Ask(target) => (Self::Ask, target),
            _ => return None,
        };
        let (host, port) = target.rsplit_once(':')?;
        announced(host, port.parse().ok()?, asked).map(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str, port: u16) -> Address {
        Address::Tcp(host.into(), port)
    }

    fn server(host: Value, port: i64) -> Value {
        let id = Value::BulkString(b"07c37dfeb235213a872192d90877d0cd55635b91".into());
        Value::Array(vec![host, Value::Int(port), id, Value::Array(vec![])])
    }

    fn named(host: &str) -> Value {
        Value::BulkString(host.into())
    }

    fn range(first: i64, last: i64, servers: Vec<Value>) -> Value {
        let mut range = vec![Value::Int(first), Value::Int(last)];
        range.extend(servers);
        Value::Array(range)
    }

    #[test]
    fn each_slot_has_an_owner() {
        let answer = Value::Array(vec![
            range(
                0,
                99,
                vec![server(named("Ten.example"), 1), server(named("r"), 4)],
            ),
            range(100, 199, vec![server(named("b"), 2)]),
            range(16_383, 16_383, vec![server(named("ten.example"), 1)]),
        ]);
        let topology = Topology::read(&answer, Some(&at("seed", 9))).expect("a topology");
        let expected = [
            (0..=99, at("ten.example", 1)),
            (100..=199, at("b", 2)),
            (16_383..=16_383, at("ten.example", 1)),
        ];
        assert_eq!(topology.owners, expected);
        assert_eq!(topology.replicas, [at("r", 4)]);
    }

    #[test]
    fn a_missing_host_name_means_the_server_that_was_asked() {
        let seed = at("seed", 9);
        for host in [Value::Nil, named("")] {
            let answer = Value::Array(vec![range(0, 16_383, vec![server(host, 7)])]);
            let topology = Topology::read(&answer, Some(&seed)).expect("a topology");
            assert_eq!(topology.owners, [(0..=16_383, at("seed", 7))]);
        }
        let answer = Value::Array(vec![range(0, 1, vec![server(named("?"), 7)])]);
        assert!(Topology::read(&answer, Some(&seed)).is_err());
    }

    #[test]
    fn nonsense_is_refused() {
        let many = (0..=1000).map(|port| range(0, 0, vec![server(named("a"), port)]));
        for answer in [
            Value::Nil,
            Value::Okay,
            Value::Array(vec![]),
            Value::Array(vec![Value::Int(1)]),
            Value::Array(vec![Value::Array(vec![])]),
            Value::Array(vec![range(0, 1, vec![])]),
            Value::Array(vec![range(0, 16_383, vec![server(named("a"), 1)]); 2]),
            Value::Array(vec![range(0, 16_384, vec![server(named("a"), 1)])]),
            Value::Array(vec![range(-1, 0, vec![server(named("a"), 1)])]),
            Value::Array(vec![range(0, 1, vec![server(named("a"), 65_536)])]),
            Value::Array(vec![range(0, 1, vec![server(Value::Int(1), 1)])]),
            Value::Array(many.collect()),
        ] {
            let read = Topology::read(&answer, Some(&at("seed", 9)));
            assert!(read.is_err(), "{answer:?}");
        }
    }

    #[test]
    fn redirects_are_read() {
        let asked = at("10.0.0.9", 7000);
        for (words, redirect) in [
            (
                "MOVED 3999 127.0.0.1:6381",
                Some(Redirect::Moved(at("127.0.0.1", 6381))),
            ),
            (
                "ASK 3999 Ten.example:6381",
                Some(Redirect::Ask(at("ten.example", 6381))),
            ),
            ("MOVED 1 :6381", Some(Redirect::Moved(at("10.0.0.9", 6381)))),
            ("ASK 1 ::1:6381", Some(Redirect::Ask(at("::1", 6381)))),
            (
                "TRYAGAIN Multiple keys request during rehashing of slot",
                None,
            ),
            ("MOVED 1 ?:6381", None),
            ("MOVED 1", None),
            ("MOVED 1 a:65536", None),
            ("MOVED", None),
            ("CLUSTERDOWN The cluster is down", None),
            ("no answer in 50ms", None),
            ("", None),
        ] {
            assert_eq!(
                Redirect::read(&ServerErrorKind::read(words), &asked),
                redirect,
                "{words}"
            );
        }
    }
}
