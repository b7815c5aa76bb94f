//! Splits the byte stream from a server into responses.
//!
//! Most responses are a few bytes long and arrive in one piece. They are parsed here, because the `redis` crate's
//! parser is much slower. All other responses go to that parser.

use std::io::{self, Read};

use redis::{Parser, RedisResult, Value};

use super::{TOO_LONG, TOO_LONG_KIND};

/// The maximum size of a response in bytes. A longer one closes the connection, so that a server cannot exhaust this
/// process's memory.
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Answers {
    /// The fallback parser, kept only while it may hold buffered bytes.
    parser: Option<Parser>,
    /// The number of bytes passed to the fallback parser since it last completed a response.
    partial_bytes: usize,
}

impl Answers {
    /// Consumes the next response from `bytes`. Returns `None` if more input is needed.
    pub(super) fn next(&mut self, bytes: &mut &[u8]) -> RedisResult<Option<Value>> {
        if bytes.is_empty() {
            return Ok(None);
        }
        if self.parser.is_none()
            && let Some((value, rest)) = parse_simple(bytes).or_else(|| parse_short_array(bytes))
        {
            *bytes = rest;
            return Ok(Some(value));
        }
        self.partial_bytes += bytes.len();
        let mut arrived = ParserInput {
            bytes,
            is_exhausted: false,
        };
        match self
            .parser
            .get_or_insert_with(Parser::new)
            .parse_value(&mut arrived)
        {
            Ok(value) => {
                self.partial_bytes = 0;
                self.parser.take_if(|_| bytes.is_empty());
                Ok(Some(value))
            }
            Err(_) if arrived.is_exhausted && self.partial_bytes <= MAX_RESPONSE_BYTES => Ok(None),
            Err(_) if arrived.is_exhausted => Err((TOO_LONG_KIND, TOO_LONG).into()),
            Err(error) => Err(error),
        }
    }
}

/// Parses a complete nil, integer or bulk string, and returns it with the remaining bytes. Returns `None` for anything
/// else.
fn parse_simple(bytes: &[u8]) -> Option<(Value, &[u8])> {
    let (kind, rest) = bytes.split_first()?;
    let (line, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\r')?);
    let rest = rest.strip_prefix(b"\r\n")?;
    match (kind, line) {
        (b'_', b"") | (b'$', b"-1") => Some((Value::Nil, rest)),
        (b':', _) => Some((Value::Int(str::from_utf8(line).ok()?.parse().ok()?), rest)),
        (b'$', _) => {
            let (text, rest) = rest.split_at_checked(str::from_utf8(line).ok()?.parse().ok()?)?;
            Some((
                Value::BulkString(text.to_vec()),
                rest.strip_prefix(b"\r\n")?,
            ))
        }
        _ => None,
    }
}

/// Like [`parse_simple`], for an array of up to nine such values. The scripts of jobs and results return these.
fn parse_short_array(bytes: &[u8]) -> Option<(Value, &[u8])> {
    let [b'*', digit @ b'0'..=b'9', b'\r', b'\n', rest @ ..] = bytes else {
        return None;
    };
    let length = usize::from(digit - b'0');
    let (mut values, mut rest) = (Vec::with_capacity(length), rest);
    for _ in 0..length {
        let (value, after) = parse_simple(rest)?;
        values.push(value);
        rest = after;
    }
    Some((Value::Array(values), rest))
}

/// Feeds received bytes to the fallback parser. The last byte is returned by a separate read, so if the parser needed
/// that byte to finish a response, it cannot have buffered part of a later one.
struct ParserInput<'a, 'b> {
    bytes: &'a mut &'b [u8],
    /// Set when the parser tries to read past the available bytes.
    is_exhausted: bool,
}

impl Read for ParserInput<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes.is_empty() {
            self.is_exhausted = true;
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let most = (self.bytes.len() - 1).max(1).min(buffer.len());
        self.bytes.read(&mut buffer[..most])
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const ANSWERS: &[&str] = &[
        "_\r\n",
        "$-1\r\n",
        ":1\r\n",
        ":-2\r\n",
        "$0\r\n\r\n",
        "$7\r\n:1\r\n_\r\n\r\n",
        "+OK\r\n",
        "-NOSCRIPT no\r\n",
        "*0\r\n",
        "*3\r\n:1\r\n_\r\n$1\r\na\r\n",
        "*2\r\n:1\r\n*1\r\n:2\r\n",
        "*2\r\n$1\r\na\r\n-ERR no\r\n",
        "*10\r\n_\r\n_\r\n_\r\n_\r\n_\r\n_\r\n_\r\n_\r\n_\r\n_\r\n",
        "*-1\r\n",
        ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n",
        "=7\r\ntxt:_\r\n\r\n",
    ];

    proptest! {
        #[test]
        fn answers_in_any_pieces_are_read_as_the_crate_redis_reads_them(sent in vec(select(ANSWERS), 1..12), size in 1..60_usize) {
            let mut answers = Answers::default();
            let mut read = Vec::new();
            for mut piece in sent.concat().as_bytes().chunks(size) {
                while let Some(answer) = answers.next(&mut piece)? {
                    read.push(answer);
                }
            }
            let expected: RedisResult<Vec<_>> = sent.iter().map(|answer| redis::parse_redis_value(answer.as_bytes())).collect();
            prop_assert_eq!(read, expected?);
            prop_assert!(answers.parser.is_none());
        }
    }
}
