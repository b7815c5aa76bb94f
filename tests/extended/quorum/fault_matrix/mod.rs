//! Tests every fault in every phase, on one, three and five nodes.
//!
//! [`faults`] is the table of all faults, with the expected outcome for each phase. Each row becomes one test for each phase.
//! If a minority of the nodes is faulty, everything must work. If a majority is faulty, the table shows the expected
//! error. After the fault, the same manager must work again, and no key may remain.
//!
//! [`page`] generates `docs/design/faults.md` from the table.

mod break_node;
mod credentials;
mod fake_server;
mod fault;
mod faults;
mod page;
mod phases;
mod silent_nodes;
mod test_case;
