//! A command as a server reads it. The usual ones need no memory on the heap.

use std::mem;

use smallvec::SmallVec;

use crate::node::Token;

const INLINE: usize = 256;

/// One command, or several in a row.
pub(in crate::node) struct Packed {
    buffer: SmallVec<[u8; INLINE]>,
    /// How much of the buffer is used.
    length: usize,
    /// Where the last command has the last digit of its number of words.
    count_at: usize,
    count: u8,
}

impl Default for Packed {
    fn default() -> Self {
        Self {
            buffer: [0; INLINE].into(),
            length: 0,
            count_at: 0,
            count: 0,
        }
    }
}

impl Packed {
    /// Begins a command. It can have 99 words.
    pub(in crate::node) fn command(&mut self, name: &str) -> &mut Self {
        (self.count_at, self.count) = (self.length + 1, 0);
        self.grow(4).copy_from_slice(b"*0\r\n");
        self.arg(name)
    }

    pub(in crate::node) fn arg(&mut self, word: impl Word) -> &mut Self {
        word.add_to(self);
        self
    }

    pub(in crate::node) fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }

    /// Adds so many bytes, and returns them.
    #[inline]
    fn grow(&mut self, count: usize) -> &mut [u8] {
        let start = self.length;
        self.length += count;
        if self.length > self.buffer.len() {
            self.make_room();
        }
        &mut self.buffer[start..self.length]
    }

    #[cold]
    fn make_room(&mut self) {
        self.buffer.resize(self.length + INLINE, 0);
    }

    /// Adds one word that consists of these parts.
    fn join(&mut self, parts: &[&[u8]]) {
        self.count += 1;
        if self.count == 10 {
            self.buffer.insert(self.count_at, b'0');
            self.length += 1;
            self.count_at += 1;
        }
        if self.count >= 10 {
            self.buffer[self.count_at - 1] = b'0' + self.count / 10;
        }
        self.buffer[self.count_at] = b'0' + self.count % 10;
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(length).as_bytes();
        let mut rest = self.grow(digits.len() + length + "$\r\n\r\n".len());
        let mut put = |bytes: &[u8]| {
            let (place, after) = mem::take(&mut rest).split_at_mut(bytes.len());
            place.copy_from_slice(bytes);
            rest = after;
        };
        put(b"$");
        put(digits);
        put(b"\r\n");
        for part in parts {
            put(part);
        }
        put(b"\r\n");
    }
}

/// It contains an owner token, so it is not for logs.
impl std::fmt::Debug for Packed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Packed(…)")
    }
}

/// An argument of a command.
pub(in crate::node) trait Word {
    fn add_to(self, packed: &mut Packed);
}

impl Word for &[u8] {
    fn add_to(self, packed: &mut Packed) {
        packed.join(&[self]);
    }
}

impl Word for &str {
    fn add_to(self, packed: &mut Packed) {
        packed.arg(self.as_bytes());
    }
}

/// The parts of one word.
impl<const N: usize> Word for [&str; N] {
    fn add_to(self, packed: &mut Packed) {
        packed.join(&self.map(str::as_bytes));
    }
}

impl Word for &Token {
    fn add_to(self, packed: &mut Packed) {
        packed.join(&self.parts());
    }
}

impl Word for u64 {
    fn add_to(self, packed: &mut Packed) {
        packed.arg(itoa::Buffer::new().format(self));
    }
}

impl<W: Word> Word for Option<W> {
    fn add_to(self, packed: &mut Packed) {
        if let Some(word) = self {
            word.add_to(packed);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_bytes_are_those_of_the_crate_redis(commands in vec(vec(vec(any::<u8>(), 0..120), 0..24), 1..3)) {
            let (mut packed, mut expected) = (Packed::default(), redis::pipe());
            for words in &commands {
                packed.command("NAME");
                expected.cmd("NAME");
                for word in words {
                    packed.arg(&**word);
                    expected.arg(word);
                }
            }
            prop_assert_eq!(packed.bytes(), expected.get_packed_pipeline());
        }
    }
}
