//! A model of the protocol. [`stateright`] visits every state that the model can reach, and checks the promises in
//! each.
//!
//! The model uses the product's own `votes.rs`, `validity.rs` and `fence.rs`. Two parts are written again, as short as
//! possible: the scripts on a node (`node.rs`) and the behavior of a client (`client.rs`).
//!
//! Another model, [`records`], checks the records that jobs with `every` and `tick` leave on the nodes. A third one,
//! [`results`], checks `remember`, and [`marks`] checks its point of no return. [`table`] checks both in the database.
//!
//! # What can happen
//!
//! - There is one lock, with two or three clients and three to five nodes. Time advances in ticks. A TTL is two or
//!   three ticks long.
//! - A node executes a request at any time after it was sent. The client receives the answer at any later time, or
//!   never. Requests from one client to one node stay in order.
//! - A request for the lock can get lost while later requests arrive: [`Protocol::losses`].
//! - A client can give up or release at any moment.
//! - A holder can hand its grant over to the next holder in the same client. The owner token and the deadline stay the
//!   same. The next holder gets the next fencing token of the reserved block.
//! - A client can repeat a release at any later time, because a node may not have confirmed it.
//! - A crash deletes everything that a node knows. Answers that it sent before can still arrive.
//!
//! # What the model leaves out
//!
//! - Clocks of clients and nodes run at the same speed, so the model needs no allowance for drift.
//!   [`Protocol::trust_deadlines`] turns deadlines off instead.
//! - A crashed node restarts at once. A long downtime looks the same as late requests.
//! - A client that gets "busy" gives up. The model checks safety, not progress.
//! - No request is still running on a broken connection when the client opens the next one.
//! - A handover has only two conditions: its deadline has not passed, and its block has tokens left.
//! - Some events have no effect of their own, so they happen at once. Examples are the first of several equal votes,
//!   and a release that finds no lock.
//!
//! # Why each rule exists
//!
//! Each [`Flaw`] removes one rule, and a test shows what breaks. Some rules are necessary only under a condition:
//!
//! - Each attempt needs a new owner token, because releases can be repeated. Without repeats, one token would be
//!   enough.
//! - A node must check the owner before it raises a fencing token, even if all deadlines are kept.
//! - After a crash, fencing tokens depend on clocks. Clocks must differ by less than the longest TTL minus the time of
//!   an acquire. With blocks, they must agree better by the length of a block.
//! - Without deadlines, a client can receive its grant too late. Its fencing token can then be smaller than a token
//!   that another client got in the meantime. A client that starts to acquire after that still gets a larger token.
//! - A handover must check the deadline because of fencing tokens. The lease has expired anyway, but its tokens are
//!   old.
//! - A renewal that starts before a handover may count for the next holder or not.
//! - A node stores the last token of a block. It accepts a block if its stored token is smaller than the first token.
//! - The clock limits the length of a block. Otherwise blocks could run ahead of all clocks, and tokens would shrink
//!   after a crash: [`Protocol::limit_blocks_by_clock`].
//! - A renewal stores the last token of the block. This matters only after a crash, if clocks differ:
//!   [`Protocol::renew_after_crash`].

#[path = "../../../lock-runtime/src/quorum/rules/done.rs"]
mod done;
#[allow(dead_code, reason = "the model needs only a part of this file")]
#[path = "../../../lock-runtime/src/quorum/rules/fence.rs"]
mod fence;
#[path = "../../../lock-runtime/src/quorum/rules/validity.rs"]
mod validity;
#[allow(dead_code, reason = "the model needs only a part of this file")]
#[path = "../../../lock-runtime/src/quorum/rules/votes.rs"]
mod votes;

pub mod check;
mod client;
pub mod marks;
mod model;
mod node;
mod protocol;
pub mod records;
mod request;
pub mod results;
mod state;
pub mod table;

pub use model::{FENCES_GROW, NO_RETURN, NOTHING_LEFT, ONE_HOLDER};
pub use protocol::{Flaw, Protocol};
