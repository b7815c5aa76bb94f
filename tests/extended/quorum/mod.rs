//! Every server fault in every phase of a call.

mod fault_matrix;
