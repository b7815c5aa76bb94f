//! Checks the rules of the protocol in every state of the model.

mod acquire;
mod crash;
mod fence_blocks;
mod fences;
mod handover;
mod marks;
mod records;
mod renewal;
mod resize;
mod results;
mod table;
