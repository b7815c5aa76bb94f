//! Formats the few keys of a call that a log line shows.

use std::fmt;

use super::LockKey;
use crate::util::fmt::Escaped;

const MAX_SHOWN: usize = 4;

/// Formats the first few keys.
pub(crate) struct FirstKeys<'a>(pub(crate) &'a [LockKey]);

impl fmt::Display for FirstKeys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, key) in self.0.iter().take(MAX_SHOWN).enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{}", Escaped(key.as_str()))?;
        }
        match self.0.len().saturating_sub(MAX_SHOWN) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

impl fmt::Debug for FirstKeys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        list.entries(self.0.iter().take(MAX_SHOWN));
        if self.0.len() > MAX_SHOWN {
            list.finish_non_exhaustive()
        } else {
            list.finish()
        }
    }
}
