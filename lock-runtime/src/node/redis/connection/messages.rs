//! Turns server and connection errors into messages for operators, and redacts passwords from them.

use std::sync::Arc;

use redis::{ErrorKind, RedisConnectionInfo, RedisError};

use super::{Evidence, TOO_LONG, TOO_LONG_KIND};
use crate::node::ServerErrorKind;
use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::redis::unexpected::NOT_REDIS;
use crate::util::fmt::Visible;

/// Formats an error for operators. A server's error keeps its original wording, which operators recognize.
pub(in crate::node::redis) fn text(error: &RedisError) -> Arc<str> {
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => {
            // An "unknown command" error quotes the arguments, which may include a password or an owner token.
            let (detail, _) = detail
                .split_once(", with args beginning with")
                .unwrap_or((detail, ""));
            visible(&format!("{code} {detail}")).into()
        }
        (Some(code), None) => visible(code).into(),
        (None, _) if error.is_connection_dropped() => "connection closed".into(),
        // The `redis` crate's message would quote the response.
        (None, _) if is_unexpected_response(error) => NOT_REDIS.into(),
        (None, _) if error.kind() == TOO_LONG_KIND => TOO_LONG.into(),
        (None, _) => visible(&error.to_string()).into(),
    }
}

fn is_unexpected_response(error: &RedisError) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Parse | ErrorKind::UnexpectedReturnType
    )
}

const MAX_CHARACTERS: usize = 500;

/// Truncates a message and replaces its control characters, because an unknown peer can send anything.
pub(in crate::node::redis) fn visible(answer: &str) -> String {
    let end = answer.char_indices().nth(MAX_CHARACTERS);
    let end = end.map_or(answer.len(), |(end, _)| end);
    Visible(&answer[..end]).to_string()
}

/// Redacts a message that contains the password, keeping only a well-known error code. The peer may be any program, and
/// may echo what we sent.
pub(in crate::node::redis) fn without_password(
    reason: Arc<str>,
    login: &RedisConnectionInfo,
) -> Arc<str> {
    const HIDDEN: &str = "(the rest is hidden, because it may contain the password)";
    const CODES: [&str; 6] = ["ERR", "WRONGPASS", "NOAUTH", "NOPERM", "LOADING", "DENIED"];
    let password = login.password().unwrap_or_default();
    // A truncated message may end in the middle of the password.
    let is_cut = reason.chars().count() >= MAX_CHARACTERS;
    let ends_with_part = |password: &str| {
        let mut parts = password.char_indices().skip(1);
        is_cut && parts.any(|(end, _)| reason.ends_with(&password[..end]))
    };
    let contains = |password: &str| reason.contains(password) || ends_with_part(password);
    if password.is_empty() || !contains(password) && !contains(&visible(password)) {
        return reason;
    }
    match reason.split_once(' ') {
        Some((code, _)) if CODES.contains(&code) => format!("{code} {HIDDEN}").into(),
        _ => HIDDEN.into(),
    }
}

/// Redacts a server's message. If the user may not access the database, also names it, which the server does not.
pub(in crate::node::redis) fn for_operator(
    reason: Arc<str>,
    login: &RedisConnectionInfo,
) -> Arc<str> {
    let kind = ServerErrorKind::read(&reason);
    let reason = without_password(reason, login);
    if kind != ServerErrorKind::DatabaseNotPermitted {
        return reason;
    }
    let database = login.db();
    format!("{reason} (the user's ACL must allow database {database}, which this node uses)").into()
}

/// Diagnoses why a new connection failed, from the error and what the transport observed.
pub(in crate::node::redis) fn explain(
    error: &RedisError,
    evidence: &Evidence,
    login: &RedisConnectionInfo,
) -> ConnectError {
    const TLS_ALERT: u8 = 0x15;
    const TLS_HANDSHAKE: u8 = 0x16;
    if let Some(tls_error) = evidence.tls_error.get() {
        return tls_error.clone();
    }
    match evidence.first_byte.get() {
        // If the server rejects the client certificate, its TLS alert can be lost when the connection closes.
        None if error.is_connection_dropped() && evidence.is_tls => {
            DownCause::ClientCertificate.because(
                "connection closed after the TLS handshake; the server may require another client certificate, or a proxy has no server behind it",
            )
        }
        // A TLS port closes a plaintext connection without responding, and so does a proxy without a backend.
        None if error.is_connection_dropped() => DownCause::PortIsTls
            .because("connection closed without an answer; a proxy may have no server behind it, or the port may be one for TLS (rediss://)"),
        Some(&(TLS_ALERT | TLS_HANDSHAKE)) => {
            DownCause::PortIsTls.because("the port is one for TLS (rediss://)")
        }
        Some(first) if !b"+-:$*_,#!=(%~>|".contains(first) => {
            DownCause::NotRedis.because(NOT_REDIS)
        }
        _ if is_unexpected_response(error) || error.kind() == TOO_LONG_KIND => {
            DownCause::NotRedis.because(NOT_REDIS)
        }
        _ => {
            let reason = text(error);
            cause(error, &reason).because(for_operator(reason, login))
        }
    }
}

fn cause(error: &RedisError, text: &str) -> DownCause {
    let text = text.to_ascii_lowercase();
    let is_about_login = ["password", "authenticat", "token"]
        .iter()
        .any(|word| text.contains(word));
    match error.code() {
        Some("WRONGPASS" | "NOAUTH") => DownCause::Login,
        Some("ERR") if text.contains("max number of clients") => DownCause::TooManyClients,
        Some("ERR") if is_about_login => DownCause::Login,
        Some("NOPERM") => DownCause::NotPermitted,
        Some("LOADING") => DownCause::Loading,
        _ => DownCause::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(answer: &[u8]) -> RedisError {
        let answer = redis::parse_redis_value(answer).expect("a value");
        answer.extract_error().expect_err("an error")
    }

    #[test]
    fn arguments_are_not_repeated() {
        let error =
            error(b"-ERR unknown command 'AUTH', with args beginning with: 'locks' 'hunter2' \r\n");
        assert_eq!(&*text(&error), "ERR unknown command 'AUTH'");
    }

    #[test]
    fn control_characters_are_replaced() {
        let error = error(b"-ERR \x1b[2Jall is \xc2\x9b31mwell\x07\r\n");
        assert_eq!(&*text(&error), "ERR ?[2Jall is ?31mwell?");
    }

    #[test]
    fn a_text_with_the_password_is_hidden() {
        let shown = |password: &str, reason: &str| {
            let login = RedisConnectionInfo::default().set_password(password);
            without_password(reason.into(), &login).to_string()
        };
        let wrong = "WRONGPASS invalid username-password pair or user is disabled.";
        assert_eq!(shown("hunter2", wrong), wrong);
        for (password, reason, code) in [
            ("hunter2", "ERR hunter2 is no command", "ERR "),
            ("hunter2", "hunter2", ""),
            ("hunter2", "hunter2 is no command", ""),
            ("password", wrong, "WRONGPASS "),
            ("hunter2\tx", "ERR hunter2?x is no command", "ERR "),
        ] {
            let shown = shown(password, reason);
            assert!(shown.starts_with(&format!("{code}(the rest")), "{shown}");
        }
    }

    #[test]
    fn a_long_text_does_not_end_with_a_part_of_the_password() {
        let login = RedisConnectionInfo::default().set_password("hunter2");
        for length in 480..=500 {
            let answer = format!("-ERR {}hunter2 is no command\r\n", "x".repeat(length));
            let shown = without_password(text(&error(answer.as_bytes())), &login);
            assert!(!shown.ends_with('h') && !shown.contains("hu"), "{shown}");
        }
    }

    #[test]
    fn the_first_byte_shows_what_answers() {
        for (first, cause) in [
            (b'-', DownCause::Other),
            (b'H', DownCause::NotRedis),
            (0x00, DownCause::NotRedis),
            (0x15, DownCause::PortIsTls),
            (0x16, DownCause::PortIsTls),
        ] {
            let evidence = Evidence::default();
            evidence.first_byte.get_or_init(|| first);
            let error = error(b"-ERR unknown\r\n");
            let explained = explain(&error, &evidence, &RedisConnectionInfo::default());
            assert_eq!(explained.cause, cause, "{first}");
        }
    }
}
