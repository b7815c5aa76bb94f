//! The protocol's rules as pure functions, which neither read a clock nor depend on Redis. The model checker in
//! `tests/model` compiles the same files for votes, validity, fencing tokens and jobs.

pub(crate) mod done;
pub(crate) mod fence;
pub(crate) mod ranking;
pub(crate) mod validity;
pub(crate) mod votes;
