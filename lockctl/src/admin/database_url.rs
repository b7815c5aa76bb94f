//! Reads a URL of PostgreSQL as psql would, or refuses it. sqlx alone ignores the parameters that it does not know.
//!
//! A message only names parameters from the lists here, because any other text may be a password.

use percent_encoding::percent_decode_str;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::exit::warn;

pub(super) const FORM: &str = "write postgres://user:password@host/name or sqlite:path, with percent escapes for special characters";
const ONE_HOST: &str = "name only one host, which is the primary";
const UNKNOWN: &str = "it has an unknown parameter; check the spelling of each one, and remove those that are for another program";

/// sqlx follows these.
const FOLLOWED: &str = "application_name dbname host hostaddr options password port statement-cache-capacity user \
    ssl-cert ssl-key sslcert sslkey";

/// These choose no table and no security, in psql and in common ORMs.
const HARMLESS: &str = "client_encoding connect_timeout connection_limit fallback_application_name load_balance_hosts pgbouncer \
    keepalives keepalives_count keepalives_idle keepalives_interval tcp_user_timeout target_session_attrs \
    pool_timeout socket_timeout statement_cache_size sslcompression sslnegotiation sslsni supa timezone TimeZone";

/// psql follows these, and sqlx cannot.
const UNSUPPORTED: &str = "channel_binding gssencmode gsslib krbsrvname passfile replication require_auth requirepeer requiressl service \
    ssl ssl_max_protocol_version ssl_min_protocol_version sslcertmode sslcrl sslcrldir sslpassword";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|known| known == name)
}

/// What the URL says about TLS.
#[derive(Default)]
struct Tls {
    mode: Option<PgSslMode>,
    root: Option<String>,
    binds_channel: bool,
}

/// `rest` is the URL after `postgres:`.
pub(super) fn options(rest: &str) -> Result<PgConnectOptions, String> {
    let rest = rest.strip_prefix("//").ok_or(FORM)?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    // An unescaped `/`, `?` or `#` ends the login early. The rest of the password would appear in errors, as a host or a database.
    if rest.contains(['@', '#']) || authority.contains('#') {
        return Err(FORM.into());
    }
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, mut followed) = without_empty_host(authority)?;
    let mut tls = Tls::default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        if read(pair, &mut tls)? {
            followed.push(pair.to_owned());
        }
    }
    // psql connects to this address even if a host follows it.
    followed.sort_by_key(|pair| pair.starts_with("hostaddr="));
    let url = format!("postgres://{authority}{path}?{}", followed.join("&"));
    let options: PgConnectOptions = url.parse().or(Err(FORM))?;
    // The server repeats both names in its errors. With a wrong separator, they would contain the password.
    let names = [
        options.get_username(),
        options.get_database().unwrap_or_default(),
    ];
    if names.iter().any(|name| name.contains([':', '&', '=', ' '])) {
        return Err(FORM.into());
    }
    // A `PgBouncer` with its defaults refuses this setting.
    tls.apply(options.extra_float_digits(None))
}

/// sqlx refuses a login or a port next to an empty host. So they become parameters then.
fn without_empty_host(authority: &str) -> Result<(&str, Vec<String>), String> {
    let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    if address.contains(',') {
        return Err(ONE_HOST.into());
    }
    let Some(port) = address
        .strip_prefix(':')
        .or(address.is_empty().then_some(""))
    else {
        return Ok((authority, Vec::new()));
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let given = [("user", user), ("password", password), ("port", port)];
    let given = given.into_iter().filter(|(_, value)| !value.is_empty());
    let pair = |(name, value): (_, &str)| {
        format!("{name}={}", value.replace('+', "%2B").replace('&', "%26"))
    };
    Ok(("", given.map(pair).collect()))
}

/// Returns whether sqlx gets the parameter as it is.
fn read(pair: &str, tls: &mut Tls) -> Result<bool, String> {
    let (name, raw) = pair.split_once('=').ok_or(UNKNOWN)?;
    let [name, value] = [name, raw].map(|text| percent_decode_str(text).decode_utf8_lossy());
    let is_option = name == "options" || name.starts_with("options[") && name.ends_with(']');
    if raw.contains('=') && !is_option && name != "password" {
        return Err("put `&` between its parameters".into());
    }
    match (&*name, &*value) {
        ("host" | "hostaddr" | "port", list) if list.contains(',') => return Err(ONE_HOST.into()),
        (name, _) if is_option || is_in(FOLLOWED, name) => return Ok(true),
        ("sslmode" | "ssl-mode", mode) => {
            let modes =
                "`sslmode` must be disable, allow, prefer, require, verify-ca or verify-full";
            tls.mode = Some(mode.parse().or(Err(modes))?);
        }
        ("ssl", "true") | ("requiressl", "1") => {
            tls.mode = tls
                .mode
                .filter(|mode| verifies(*mode))
                .or(Some(PgSslMode::Require));
        }
        ("sslrootcert" | "ssl-root-cert" | "ssl-ca", root) => {
            tls.root = (!root.is_empty()).then(|| root.into());
        }
        ("channel_binding", "require") => tls.binds_channel = true,
        ("channel_binding" | "gssencmode", "disable" | "prefer")
        | ("ssl", "false")
        | ("requiressl", "0")
        | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
        | ("schema" | "currentSchema" | "search_path", "public") => {}
        (name @ ("schema" | "currentSchema" | "search_path"), _) => {
            return Err(format!(
                "`{name}` has no effect; for the schema app, write options=-csearch_path%3Dapp"
            ));
        }
        (name, _) if is_in(HARMLESS, name) => {}
        (name, _) if is_in(UNSUPPORTED, name) => {
            return Err(format!("lockctl cannot follow this `{name}`; remove it"));
        }
        _ => return Err(UNKNOWN.into()),
    }
    Ok(false)
}

fn verifies(mode: PgSslMode) -> bool {
    matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull)
}

impl Tls {
    fn apply(self, mut options: PgConnectOptions) -> Result<PgConnectOptions, String> {
        // The variable `PGSSLMODE` gives the default.
        let mut mode = self.mode.unwrap_or(options.get_ssl_mode());
        match self.root.as_deref() {
            Some("system") if matches!(self.mode, None | Some(PgSslMode::VerifyFull)) => {
                mode = PgSslMode::VerifyFull;
            }
            Some("system") => return Err("`sslrootcert=system` needs `sslmode=verify-full`".into()),
            Some(file) if verifies(mode) || matches!(mode, PgSslMode::Require) => {
                std::fs::File::open(file).map_err(|error| {
                    format!("the file of `sslrootcert` cannot be read: {error}")
                })?;
                mode = if verifies(mode) {
                    mode
                } else {
                    PgSslMode::VerifyCa
                };
                options = options.ssl_root_cert(file);
            }
            _ => {}
        }
        if self.binds_channel {
            if !verifies(mode) && !matches!(mode, PgSslMode::Require) {
                return Err(
                    "lockctl cannot follow `channel_binding`; add `sslmode=verify-full`".into(),
                );
            }
            warn(
                "`channel_binding` has no effect, so only `sslmode=verify-full` keeps the password from a false server",
            );
        }
        Ok(options.ssl_mode(mode))
    }
}
