//! Parses node URLs, and formats them without their passwords.

use std::path::PathBuf;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use redis::{
    ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, RedisConnectionInfo,
};

use super::foreign_url;
use super::mistakes::{COMMENT, suspicious_content};
use crate::node::redis::credentials::Source;
use crate::node::redis::tls::Connector;
use crate::node::redis::{Address, Endpoint, Sentinels};

/// A parsed node URL.
#[derive(Debug)]
pub(super) struct NodeUrl {
    /// The node name shown to operators. It never contains a password.
    pub(super) name: Arc<str>,
    pub(super) endpoint: Endpoint,
    pub(super) login: RedisConnectionInfo,
    pub(super) credentials: Option<Source>,
    /// The TLS options, or `None` if the URL does not use TLS.
    pub(super) tls: Option<TlsFiles>,
    /// The TLS connector. It is set after parsing, once the TLS files have been loaded.
    pub(super) connector: Option<Arc<Connector>>,
    /// How many Redis replicas must acknowledge a lock.
    pub(super) replicas: Option<usize>,
}

/// The TLS options of a URL. The files are in PEM format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TlsFiles {
    /// The CA that signs the server certificates.
    pub(super) ca: Option<PathBuf>,
    /// The client certificate and its private key.
    pub(super) client: Option<(PathBuf, PathBuf)>,
    /// The pinned server certificates, which are trusted directly.
    pub(super) pin: Option<PathBuf>,
    pub(super) server_name: Option<String>,
}

const NOT_A_URL: &str = "not a node URL, such as redis://host:6379, redis+unix:///path, \
                         redis+sentinel://host:26379,host:26379/group or \
                         redis+cluster://host:6379,host:6379; for a service without Redis, write `none`";

const MALFORMED: &str = "malformed URL: write redis://[[user]:password@]host[:port][/database], and in a password %2F %3F %23 \
                          %25 %2C for / ? # % ,";

const MALFORMED_UNIX: &str =
    "malformed URL: write redis+unix:///path[?user=…&pass=…&db=…], without a host";

const USE_COMMAS: &str = "separate nodes, and the hosts of one node, with commas";

/// The kind of node that a URL's scheme selects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UrlKind {
    Server,
    Unix,
    Sentinels,
    Cluster,
}

impl UrlKind {
    /// Returns the error for an unknown option. The option is not quoted, because it may be part of a password.
    fn unknown_option(self) -> &'static str {
        match self {
            Self::Server | Self::Cluster => {
                "unknown option: the options are replicas, ca, cert, key, pin, server_name, password_file"
            }
            Self::Unix => "unknown option: the options are user, pass, db, replicas, password_file",
            Self::Sentinels => {
                "unknown option: the options are replicas, sentinel_user, sentinel_password, ca, cert, key, pin, server_name, password_file"
            }
        }
    }

    /// Parses a lowercase scheme into the kind of URL and whether it uses TLS.
    fn of(scheme: &str) -> Option<(Self, bool)> {
        let (protocol, kind) = match scheme.split_once(['+', '-']) {
            None if scheme == "unix" => ("redis", Self::Unix),
            None => (scheme, Self::Server),
            Some((protocol, "unix")) if scheme.contains('+') => (protocol, Self::Unix),
            Some((protocol, "sentinel")) => (protocol, Self::Sentinels),
            Some((protocol, "cluster")) => (protocol, Self::Cluster),
            Some(_) => return None,
        };
        match protocol {
            "redis" | "valkey" => Some((kind, false)),
            "rediss" | "valkeys" if kind != Self::Unix => Some((kind, true)),
            _ => None,
        }
    }
}

/// Returns whether `url` is a Sentinel or Cluster URL, which can list several comma-separated hosts.
pub(super) fn has_several_hosts(url: &str) -> bool {
    let (scheme, _) = url.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    matches!(
        scheme.rsplit_once(['+', '-']),
        Some((_, "sentinel" | "cluster"))
    )
}

/// Parses a node URL. The error never quotes the URL, which may contain a password.
pub(super) fn read(url: &str) -> Result<NodeUrl, &'static str> {
    read_with(url, None)
}

/// Parses a node URL, together with an optional credentials source that was configured in code.
pub(super) fn read_with(url: &str, credentials: Option<Source>) -> Result<NodeUrl, &'static str> {
    // Reject control characters here, because the URL parser would silently drop line breaks and tabs.
    if url.contains(char::is_control) {
        return Err(
            "it contains a line break or another control character; write all nodes on one line, and separate them with commas",
        );
    }
    // Passwords and options can contain any text, so leave them out when looking for the cause of a parse error.
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let after_login = rest.rsplit('@').next().unwrap_or(rest);
    let location = after_login.split('?').next().unwrap_or(after_login);
    if after_login.contains(" #") {
        return Err(COMMENT);
    }
    read_parts(url, credentials).map_err(|reason| {
        match suspicious_content(scheme).or_else(|| suspicious_content(location)) {
            Some(cause) if !rest.contains("://") => cause,
            _ => reason,
        }
    })
}

fn read_parts(url: &str, credentials: Option<Source>) -> Result<NodeUrl, &'static str> {
    let (scheme, rest) = url.split_once("://").ok_or(NOT_A_URL)?;
    // A password cannot contain an unescaped `://`, so a second one must belong to another node's URL.
    if rest.contains("://") {
        return Err(USE_COMMAS);
    }
    let (kind, is_tls) = UrlKind::of(&scheme.to_ascii_lowercase()).ok_or(NOT_A_URL)?;
    if kind != UrlKind::Unix {
        check_authority(rest, kind)?;
    }
    // The fred client's `redis-cluster` and `redis-sentinel` URLs put additional hosts and the group in the query
    // string. Rewrite them to our format.
    let rest = match kind {
        UrlKind::Cluster if scheme.contains('-') => &foreign_url::cluster(rest)?,
        UrlKind::Sentinels if scheme.contains('-') => &foreign_url::sentinels(rest)?,
        _ => rest,
    };
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let options = Options::read(query, kind, is_tls)?;
    let (name, endpoint, login) = match kind {
        UrlKind::Server => read_server(&format!("redis://{location}"))?,
        UrlKind::Unix => read_server(url).map_err(|reason| match reason {
            MALFORMED => MALFORMED_UNIX,
            _ => reason,
        })?,
        UrlKind::Sentinels => read_sentinels(location, options.sentinel)?,
        UrlKind::Cluster => read_cluster(location)?,
    };
    let credentials = match (login.password(), options.password_file, credentials) {
        (None, None, None) if login.username().is_some() => {
            return Err(
                "it has a user but no password; for the default user, write :password@host",
            );
        }
        (_, None, None) => None,
        (None, Some(file), None) => Some(Source::File(file)),
        (None, None, Some(source)) => Some(source),
        _ => return Err("its password is given twice; use the URL, a file or a provider"),
    };
    Ok(NodeUrl {
        credentials,
        name: name.into(),
        endpoint,
        login,
        tls: options.tls,
        connector: None,
        replicas: options.replicas,
    })
}

/// A node's name, endpoint and login settings, as parsed from its URL.
type ParsedLocation = (String, Endpoint, RedisConnectionInfo);

fn read_server(url: &str) -> Result<ParsedLocation, &'static str> {
    let (address, login) = read_address_and_login(url)?;
    Ok((address.to_string(), Endpoint::Server(address), login))
}

/// Parses the `login@host,host/group/database` part of a Sentinel URL.
fn read_sentinels(
    location: &str,
    sentinel: RedisConnectionInfo,
) -> Result<ParsedLocation, &'static str> {
    const NO_GROUP: &str =
        "add the name of the Sentinel group after the hosts: host:26379,host:26379/group";
    let (authority, path) = location.split_once('/').ok_or(NO_GROUP)?;
    let (group, database) = path.split_once('/').unwrap_or((path, ""));
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if group.is_empty() || !group.bytes().all(is_valid) {
        return Err(NO_GROUP);
    }
    let (hosts, login) = read_hosts(authority, 26379, database)?;
    let name = hosts.first().map(|host| format!("{host}/{group}"));
    let sentinels = Sentinels {
        group: group.to_owned(),
        hosts,
        login: sentinel,
    };
    Ok((
        name.unwrap_or_default(),
        Endpoint::Sentinels(sentinels),
        login,
    ))
}

/// Parses the `login@host,host` part of a Cluster URL.
fn read_cluster(location: &str) -> Result<ParsedLocation, &'static str> {
    let (authority, path) = location.split_once('/').unwrap_or((location, ""));
    if !["", "0"].contains(&path) {
        return Err(
            "only database 0 is supported in a cluster; write redis+cluster://host:6379 without a database",
        );
    }
    let (hosts, login) = read_hosts(authority, 6379, "")?;
    let name = hosts.first().map(Address::to_string);
    Ok((name.unwrap_or_default(), Endpoint::Cluster(hosts), login))
}

/// Parses comma-separated hosts that share their credentials, by parsing a separate URL for each host.
fn read_hosts(
    authority: &str,
    port: u16,
    database: &str,
) -> Result<(Vec<Address>, RedisConnectionInfo), &'static str> {
    let (login, list) = match authority.rsplit_once('@') {
        Some((login, list)) => (format!("{login}@"), list),
        None => (String::new(), authority),
    };
    let mut hosts: Vec<Address> = Vec::new();
    let mut common_login = RedisConnectionInfo::default();
    for host in list.split(',') {
        let has_port = host.rfind(':') > host.rfind(']');
        let port = if has_port {
            String::new()
        } else {
            format!(":{port}")
        };
        let (address, login) =
            read_address_and_login(&format!("redis://{login}{host}{port}/{database}"))?;
        if hosts.contains(&address) {
            return Err("a host is listed twice");
        }
        hosts.push(address);
        common_login = login;
    }
    Ok((hosts, common_login))
}

fn read_address_and_login(url: &str) -> Result<(Address, RedisConnectionInfo), &'static str> {
    let info: ConnectionInfo = url.into_connection_info().map_err(|_| MALFORMED)?;
    // Our handshake negotiates the protocol, so undo the effect of a Unix socket URL's `protocol` option.
    let login = info
        .redis_settings()
        .clone()
        .set_protocol(ProtocolVersion::RESP2);
    if !(0..=i64::from(u16::MAX)).contains(&login.db()) {
        return Err("the database must be a number from 0 to 65535");
    }
    let address = match info.addr() {
        ConnectionAddr::Tcp(_, 0) => return Err("port 0 is not allowed"),
        // Hostnames are case-insensitive.
        ConnectionAddr::Tcp(host, port) => Address::Tcp(host.to_ascii_lowercase(), *port),
        ConnectionAddr::Unix(path) if cfg!(unix) => Address::Unix(path.clone()),
        ConnectionAddr::Unix(_) => return Err("this system has no Unix sockets"),
        _ => return Err("this kind of address is not supported"),
    };
    Ok((address, login))
}

/// Rejects invalid hosts, fragments, and passwords with an unescaped `/`, `?` or `#`. Part of such a password could
/// otherwise be parsed as the host, which appears in messages.
fn check_authority(rest: &str, kind: UrlKind) -> Result<(), &'static str> {
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    if path.contains('@') {
        return Err(
            "there is an @ after a /, ? or #; in a password, write them as %2F, %3F and %23, and in an option, write @ as %40",
        );
    }
    if path.ends_with("#insecure") {
        return Err(
            "#insecure is not supported, because certificates are always verified; remove it, and trust the server \
             with ca=/file or pin=/file",
        );
    }
    if path.contains('#') {
        return Err("a # is not allowed here; in a password, write it as %23");
    }
    let hosts = match authority.rsplit_once('@') {
        Some((_, hosts)) => hosts,
        None => authority,
    };
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    let is_host = |host: &str| host.starts_with('[') || host.bytes().all(is_valid);
    let are_hosts = match kind {
        UrlKind::Server | UrlKind::Unix => is_host(hosts),
        UrlKind::Sentinels | UrlKind::Cluster => hosts.split(',').all(is_host),
    };
    if are_hosts {
        Ok(())
    } else if hosts.contains([';', ' ', '|']) {
        Err(USE_COMMAS)
    } else if hosts.contains(',') {
        Err("each server is a separate node; give each one its own redis:// URL")
    } else {
        Err("the host is not a valid name or address")
    }
}

/// The options in a URL's query string.
#[derive(Default)]
struct Options {
    replicas: Option<usize>,
    password_file: Option<PathBuf>,
    sentinel: RedisConnectionInfo,
    tls: Option<TlsFiles>,
}

impl Options {
    fn read(query: &str, kind: UrlKind, is_tls: bool) -> Result<Self, &'static str> {
        let mut seen: Vec<&str> = Vec::new();
        let mut options = Self::default();
        let mut files = TlsFiles::default();
        let (mut certificate, mut key) = (None, None);
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            if seen.contains(&name) {
                return Err("an option is given twice");
            }
            seen.push(name);
            let value = percent_decode_str(value).decode_utf8();
            let value = value.map_err(|_| "the value of an option is not UTF-8")?;
            match name {
                // The `redis` crate parses these options itself.
                "user" | "pass" | "db" if kind == UrlKind::Unix => {}
                // Accepted so that a redis-rs URL can be reused. The handshake negotiates the protocol.
                "protocol" if ["2", "3", "resp2", "resp3"].contains(&&*value) => {}
                "protocol" => return Err("protocol must be 2, 3, resp2 or resp3"),
                "replicas" => {
                    let replicas = value.parse().map_err(|_| "replicas must be a number")?;
                    options.replicas = Some(replicas);
                }
                "sentinel_user" if kind == UrlKind::Sentinels => {
                    options.sentinel = options.sentinel.set_username(value);
                }
                "sentinel_password" if kind == UrlKind::Sentinels => {
                    options.sentinel = options.sentinel.set_password(value);
                }
                "ca" | "cert" | "key" if !is_tls => {
                    return Err("ca, cert and key need TLS; write rediss://");
                }
                "pin" | "server_name" if !is_tls => {
                    return Err("pin and server_name need TLS; write rediss://");
                }
                "pin" => files.pin = Some(value.into_owned().into()),
                "server_name" => files.server_name = Some(value.into_owned()),
                "password_file" => options.password_file = Some(value.into_owned().into()),
                "ca" => files.ca = Some(value.into_owned().into()),
                "cert" => certificate = Some(value.into_owned().into()),
                "key" => key = Some(value.into_owned().into()),
                _ => {
                    return Err(
                        foreign_url::misplaced_option(name).unwrap_or(kind.unknown_option())
                    );
                }
            }
        }
        if options.sentinel.username().is_some() && options.sentinel.password().is_none() {
            return Err("it has sentinel_user, but no sentinel_password");
        }
        files.client = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => {
                return Err("cert and key belong together; add the missing one");
            }
        };
        options.tls = is_tls.then_some(files);
        Ok(options)
    }
}

/// Formats a URL as its scheme and node name, without credentials or options. For a malformed URL, at most the scheme
/// is shown.
pub(super) fn without_login(url: &str) -> String {
    let (scheme, _) = url.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let is_known = UrlKind::of(&scheme).is_some() || ["http", "https"].contains(&scheme.as_str());
    match read(url) {
        Ok(url) => format!("{scheme}://{}", url.name),
        Err(_) if is_known => format!("{scheme}://…"),
        Err(_) => "…".to_owned(),
    }
}

#[cfg(test)]
mod tests;
