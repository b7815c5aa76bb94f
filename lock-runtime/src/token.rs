//! Owner tokens, which identify the holder of a lock.

use crate::util::mutex::Locked;
use std::fmt;
use std::sync::{Arc, Mutex};

/// An owner token: 128 random bits as hexadecimal digits, new for each round of acquiring a lock. When stored, it is
/// followed by a space and the process's label, if there is one.
#[derive(Clone)]
pub(crate) struct Token {
    random: [u8; 32],
    label: Option<Arc<str>>,
}

/// Generates owner tokens from a buffer of random bytes. Each process needs its own generator, because a forked process
/// would draw the same bytes as its parent.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<Vec<u8>>);

impl Tokens {
    /// The size of the buffer, which lets one system call serve many tokens.
    const BUFFER_BYTES: usize = 1024;

    fn draw(&self) -> Result<[u8; 16], getrandom::Error> {
        let mut random = self.0.locked();
        if random.is_empty() {
            let mut bytes = [0; Self::BUFFER_BYTES];
            crate::util::random::fill(&mut bytes)?;
            random.extend_from_slice(&bytes);
        }
        let mut drawn = [0; 16];
        let rest = random.len().saturating_sub(drawn.len());
        drawn.copy_from_slice(&random[rest..]);
        random.truncate(rest);
        Ok(drawn)
    }

    pub(crate) fn fresh(&self, label: Option<&Arc<str>>) -> Result<Token, getrandom::Error> {
        let mut random = [0; 32];
        // Encoding fails only if the output is not twice as long as the input.
        hex::encode_to_slice(self.draw()?, &mut random)
            .map_err(|_| getrandom::Error::UNEXPECTED)?;
        let label = label.map(Arc::clone);
        Ok(Token { random, label })
    }
}

/// Omits the buffered bytes, because they will become owner tokens.
impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tokens(…)")
    }
}

impl Token {
    /// Whether a stored owner value matches this token, regardless of its label.
    pub(crate) fn is(&self, owner: &[u8]) -> bool {
        let label = owner.strip_prefix(&self.random);
        label.is_some_and(|label| label.is_empty() || label.starts_with(b" "))
    }

    /// Returns the value that the nodes store for this token.
    pub(crate) fn owner(&self) -> LockOwner {
        LockOwner(self.parts().concat().into())
    }

    /// Returns the random digits, the separator and the label, which together form the stored value, without copying.
    pub(crate) fn parts(&self) -> [&[u8]; 3] {
        match &self.label {
            Some(label) => [&self.random, b" ", label.as_bytes()],
            None => [&self.random, b"", b""],
        }
    }
}

/// Compares only the random part, which is unique.
impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        self.random == other.random
    }
}

impl Eq for Token {}

/// Omits the token, because anyone who has it can release the lock.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// The prefix that turns an owner token into the tombstone of a forced release.
pub(crate) const FORCED: &[u8] = b"forced:";

/// The value of a paused lock. It names no owner, so no release deletes it.
pub(crate) const PAUSE: &[u8] = b"forced:paused";

/// A lock's owner, identified by the token that its client wrote to Redis.
///
/// Anyone with the token can release the lock, so do not log it. The [`Debug`](fmt::Debug) output omits it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LockOwner(pub(crate) Box<[u8]>);

/// The maximum number of an owner's bytes to display. This is several times what any known client writes.
const MAX_DISPLAYED_BYTES: usize = 512;

impl LockOwner {
    /// Returns the raw token.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.strip_prefix(FORCED).unwrap_or(&self.0)
    }

    /// Returns the owning process's [label](crate::LockManagerBuilder::holder_label), if it has one.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        let (random, label) = self.as_bytes().split_at_checked(32)?;
        let is_ours = random.iter().all(u8::is_ascii_hexdigit);
        let label = label.strip_prefix(b" ").filter(|_| is_ours)?;
        // Other clients may write arbitrary bytes, and control characters must not reach a terminal.
        let label = std::str::from_utf8(label).ok()?;
        (!label.is_empty() && !label.contains(char::is_control)).then_some(label)
    }

    /// Returns whether the lock was [force-released](crate::LockManager::force_release) from this owner.
    #[must_use]
    pub fn was_forced(&self) -> bool {
        self.0.starts_with(FORCED) && !self.is_pause()
    }

    /// Returns whether this is no owner, but an operator's [pause](crate::LockManager::pause).
    #[must_use]
    pub fn is_pause(&self) -> bool {
        *self.0 == *PAUSE
    }
}

/// Escapes backslashes and unprintable bytes as in a Rust byte string, because other clients may write arbitrary bytes.
/// Very long tokens are truncated.
impl fmt::Display for LockOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let token = self.as_bytes();
        if token.is_empty() {
            return f.write_str("\"\"");
        }
        let shown = token.get(..MAX_DISPLAYED_BYTES).unwrap_or(token);
        for &byte in shown {
            match byte {
                b' '..=b'[' | b']'..=b'~' => write!(f, "{}", char::from(byte))?,
                other => write!(f, "{}", other.escape_ascii())?,
            }
        }
        if shown.len() < token.len() {
            write!(f, "… ({} bytes)", token.len())?;
        }
        Ok(())
    }
}

impl fmt::Debug for LockOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.was_forced() {
            "LockOwner(forced …)"
        } else {
            "LockOwner(…)"
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_fresh_and_never_shown() {
        let source = Tokens::default();
        let tokens: Vec<_> = (0..200)
            .map(|_| source.fresh(None).expect("random"))
            .collect();
        for (i, token) in tokens.iter().enumerate() {
            assert!(tokens[i + 1..].iter().all(|other| other != token));
            assert!(token.owner().0.iter().all(u8::is_ascii_hexdigit));
            assert_eq!(format!("{token:?}"), "Token(…)");
        }
    }

    #[test]
    fn an_owner_is_known_by_its_token_and_shown_with_its_label() {
        let label: Arc<str> = "web-1".into();
        let source = Tokens::default();
        let plain = source.fresh(None).expect("random");
        let labelled = source.fresh(Some(&label)).expect("random");
        let [one, other] = [&plain, &labelled].map(Token::owner);
        assert!(plain.is(&one.0) && labelled.is(&other.0));
        assert!(!plain.is(&other.0) && !labelled.is(&one.0));
        assert!(other.0.ends_with(b" web-1"));
        assert!(!plain.is(&[&*one.0, b"x"].concat()) && !plain.is(&one.0[1..]));
    }

    fn owner(bytes: &[u8]) -> LockOwner {
        LockOwner(bytes.into())
    }

    #[test]
    fn owners_of_other_clients_are_shown_but_not_logged() {
        for (bytes, shown) in [
            (&b"5f3c"[..], "5f3c"),
            (b"web-1 \"x\"", "web-1 \"x\""),
            (b"\x00\xff\n\\", "\\x00\\xff\\n\\\\"),
            (
                "ключ".as_bytes(),
                "\\xd0\\xba\\xd0\\xbb\\xd1\\x8e\\xd1\\x87",
            ),
            (b"", "\"\""),
        ] {
            assert_eq!(owner(bytes).to_string(), shown);
            assert_eq!(owner(bytes).as_bytes(), bytes);
            assert!(!owner(bytes).was_forced());
            assert_eq!(format!("{:?}", owner(bytes)), "LockOwner(…)");
        }
        let whole = "x".repeat(MAX_DISPLAYED_BYTES);
        assert_eq!(owner(whole.as_bytes()).to_string(), whole);
        let huge = "x".repeat(10 << 20);
        let shown = format!("{whole}… (10485760 bytes)");
        assert_eq!(owner(huge.as_bytes()).to_string(), shown);
        let digits = "0123456789abcdef".repeat(2);
        let with = |tail: &str| owner(format!("{digits}{tail}").as_bytes());
        assert_eq!(with(" web-1 (7)").label(), Some("web-1 (7)"));
        assert_eq!(
            owner(format!("forced:{digits} ключ").as_bytes()).label(),
            Some("ключ")
        );
        let others = [
            with(""),
            with(" "),
            with("web-1"),
            with(" \x1b[2Jweb-1"),
            with(" web-1\nERROR"),
            with(" \u{9b}31m"),
            owner(b"web-1 7"),
            owner(b""),
        ];
        for other in others {
            assert_eq!(other.label(), None);
        }
        let forced = owner(b"forced:5f3c");
        assert!(forced.was_forced());
        assert_eq!(forced.as_bytes(), b"5f3c");
    }
}
