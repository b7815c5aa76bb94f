//! The request hash, which tells a retry from another request with the same key: the SHA-256 of the request's
//! [CBOR encoding](cbor), in hex.
//!
//! Stored results contain this hash, so it must never change for any value.

mod cbor;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::Serialize;
use sha2::{Digest, Sha256};

use cbor::{Encoder, NoneFields};

/// Hashes the `request` of a call with `remember`.
pub(crate) fn of(request: &(impl Serialize + ?Sized)) -> Result<Box<[u8]>, Arc<str>> {
    let mut encoder = Encoder::new(NoneFields::Kept);
    request
        .serialize(&mut encoder)
        .map_err(|error| error.to_string())?;
    Ok(hash(&encoder))
}

fn hash(encoder: &Encoder) -> Box<[u8]> {
    hex::encode(Sha256::digest(encoder.bytes()))
        .into_bytes()
        .into()
}

/// The parameters of a call with `once_per`, which are hashed like a tuple.
///
/// Trailing `None`s are left out, and so are the `None` fields of structs at any depth, so that a function can gain a
/// parameter and a type can gain a field.
#[derive(Debug)]
pub struct Parameters {
    encoder: Encoder,
    count: usize,
    trailing_nones: usize,
}

impl Default for Parameters {
    fn default() -> Self {
        Self {
            encoder: Encoder::new(NoneFields::LeftOut),
            count: 0,
            trailing_nones: 0,
        }
    }
}

impl Parameters {
    pub(crate) fn push(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), String> {
        let start = self.encoder.bytes().len();
        value
            .serialize(&mut self.encoder)
            .map_err(|error| error.to_string())?;
        self.count += 1;
        if self.encoder.is_null_from(start) {
            self.trailing_nones += 1;
        } else {
            self.trailing_nones = 0;
        }
        Ok(())
    }

    pub(crate) fn hash(mut self) -> Box<[u8]> {
        self.encoder.remove_nulls(self.trailing_nones);
        self.encoder
            .wrap_in_array(0, self.count - self.trailing_nones);
        hash(&self.encoder)
    }
}
