//! Released items that the API reference hides. This file only has to compile.

use lock_runtime::{
    Cleared, Doubt, DownCause, Finding, FindingKind, ForceRelease, Holder, Inspection, Listing,
    LockManagerBuilder, LockStatus, NodeInspection, NodeRelease, NodeVote, Permit, ReceiptKind,
    Report, ServerReport, ServerState, Severity, StoredResult, Verdict, WithDatabase,
};
#[expect(deprecated)]
use lock_runtime::{Holding, Shutdown};

#[expect(deprecated)]
const _: Option<(Holding, Shutdown, Verdict)> = None;
const _: Option<(Cleared, Doubt, DownCause, FindingKind, Listing, LockStatus)> = None;
const _: Option<(Permit, ReceiptKind, ServerState, Severity, StoredResult)> = None;
const _: Option<WithDatabase<sqlx::PgPool>> = None;

#[expect(deprecated)]
const _: () = {
    _ = LockManagerBuilder::connections_per_node;
    _ = Finding::change;
    _ = Finding::found;
    _ = Finding::kind;
    _ = Finding::nodes;
    _ = Finding::risk;
    _ = Finding::severity;
    _ = ForceRelease::key;
    _ = ForceRelease::nodes;
    _ = Holder::owner;
    _ = Holder::remaining;
    _ = Inspection::key;
    _ = Inspection::nodes;
    _ = Inspection::verdict;
    _ = NodeInspection::abstains;
    _ = NodeInspection::error;
    _ = NodeInspection::fence;
    _ = NodeInspection::holding;
    _ = NodeInspection::node;
    _ = NodeRelease::error;
    _ = NodeRelease::free_in;
    _ = NodeRelease::node;
    _ = NodeRelease::taken_from;
    _ = NodeVote::node;
    _ = NodeVote::vote;
    _ = Report::findings;
    _ = Report::servers;
    _ = ServerReport::node;
    _ = ServerReport::replicas;
    _ = ServerReport::round_trip;
    _ = ServerReport::server;
    _ = ServerReport::state;
    _ = ServerReport::version;
};
