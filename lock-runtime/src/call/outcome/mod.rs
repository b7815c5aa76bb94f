//! How a success is stored.

#[cfg(feature = "remember")]
pub(crate) mod codec;
