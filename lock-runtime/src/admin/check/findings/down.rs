//! Findings for a server that is unreachable or unusable.

use std::sync::Arc;

use super::Findings;
use crate::admin::check::finding::{DownCause, FindingKind as Kind, Severity};
use crate::node::connect_error::ConnectError;

pub(super) const FIX_MEMORY: &str = "raise maxmemory, or move other keys to another server";
pub(super) const FIX_DISK: &str =
    "check free space and permissions of its data directory, and read its log";

impl Findings {
    pub(super) fn add_down(&mut self, node: &Arc<str>, error: &ConnectError) {
        let severity = if error.cause.is_wrong_server() {
            Severity::Problem
        } else {
            self.no_vote_severity
        };
        let impact = if self.is_single {
            "no lock can be acquired"
        } else {
            "it has no vote, so fewer of the other nodes may fail"
        };
        self.add(
            Some(node),
            (severity, Kind::Down(error.cause)),
            format!("it cannot be used: {error}"),
            impact,
            fix(error.cause),
        );
    }
}

/// Returns the advice for a node that is unusable because of `cause`.
pub(super) fn fix(cause: DownCause) -> &'static str {
    match cause {
        DownCause::NotListening => {
            "start it. If it runs, correct the host and port in its URL, or port and bind in redis.conf. If it is gone for good, start \
             a new server, and configure it in all services"
        }
        DownCause::UnknownHost => "correct the host in its URL, or the DNS (/etc/hosts)",
        DownCause::Silent => {
            "check firewalls, network policies, routes and DNS on the way to it; if these are right, the server hangs, or its port needs TLS \
             and its URL lacks rediss://"
        }
        DownCause::Login => {
            "create the user on the server, or correct user and password in its URL: redis://user:password@host, or redis://:password@host for requirepass. With a password file or a provider, correct them there"
        }
        DownCause::NotPermitted => "give its user the rules in deploy/redis/users.acl, on the node",
        DownCause::NoCredentials => "repair the credentials provider or the password file",
        DownCause::TooManyClients => {
            "close unused connections of other clients, or raise maxclients"
        }
        DownCause::Loading => "wait until it has loaded its data",
        DownCause::NoScripts => {
            "use a server that supports EVAL and EVALSHA, or enable them (rename-command in redis.conf)"
        }
        DownCause::NotRedis => {
            "correct its host and port: another program, or a proxy on the way, answers there"
        }
        DownCause::PortIsTls => {
            "use rediss:// in its URL, with the tls feature, or its port without TLS. If its port has no TLS, check the server behind the proxy"
        }
        DownCause::UnsupportedProxy => {
            "connect directly to the servers behind the proxy, in all services. Or use a proxy that passes on all commands"
        }
        DownCause::PortIsPlain => {
            "if its port has TLS, check maxclients, the server and its proxy. Otherwise, use its TLS port (tls-port), or redis:// in its URL"
        }
        DownCause::Certificate => {
            "add ca= to its URL, with the CA that signed the server's certificate. Or use a certificate for the host in the \
             URL (subject alternative name). For another name in the certificate, add server_name=. For a self-signed one, add pin=. If it has pin=, put the current certificate into that file"
        }
        DownCause::ClientCertificate => {
            "add cert= and key= to its URL, with a certificate that the server trusts (tls-ca-cert-file), or set \
             tls-auth-clients no on the server"
        }
        DownCause::IsReplica => {
            "use one node for a primary and its replicas (redis+sentinel://host:26379,host:26379/group), or make it an \
             independent server (REPLICAOF NO ONE); change all services"
        }
        DownCause::Unsafe => "do as its reason says; `lockctl check` also shows its other findings",
        DownCause::SameServer => "replace it with another server, in all services",
        DownCause::InCluster => {
            "name the whole cluster as one node (redis+cluster://host:6379,host:6379), or use an independent server"
        }
        DownCause::IsSentinel => {
            "use redis+sentinel://host:26379,host:26379/group, with all sentinels and the name of the group"
        }
        DownCause::NotInCluster => "use redis:// in its URL, or name the servers of a cluster",
        DownCause::UnknownGroup => {
            "correct the group after the / in its URL (SENTINEL MASTERS lists the groups)"
        }
        DownCause::NotSentinel => {
            "name the hosts and ports of the sentinels in its URL, usually port 26379, not those of the servers"
        }
        DownCause::SentinelLogin => {
            "correct sentinel_user= and sentinel_password= in its URL; that user needs +sentinel|master and \
             +sentinel|get-master-addr-by-name"
        }
        DownCause::Sentinels => "name all sentinels in its URL, and start them",
        DownCause::Other => {
            "fix the reported cause; or stop the server for good, start a new one, and then configure it in all services"
        }
    }
}
