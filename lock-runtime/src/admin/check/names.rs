//! The names of states, causes and findings in the JSON of `lockctl check`. They must stay if a variant is renamed.

use super::{DownCause, FindingKind, ServerState};

/// Names the state of a server.
#[must_use]
pub fn server_state(value: &ServerState) -> &'static str {
    match value {
        ServerState::Votes => "Votes",
        ServerState::Abstains(_) => "Abstains",
        ServerState::RefusesWrites => "RefusesWrites",
        ServerState::LacksReplicas => "LacksReplicas",
        ServerState::LacksPermission => "LacksPermission",
        ServerState::LacksCommands => "LacksCommands",
        ServerState::Refused => "Refused",
        ServerState::Down => "Down",
    }
}

/// Names the reason why a server is down.
#[must_use]
pub fn down_cause(value: DownCause) -> &'static str {
    match value {
        DownCause::NotListening => "NotListening",
        DownCause::UnknownHost => "UnknownHost",
        DownCause::Silent => "Silent",
        DownCause::Login => "Login",
        DownCause::NotPermitted => "NotPermitted",
        DownCause::Loading => "Loading",
        DownCause::NoScripts => "NoScripts",
        DownCause::NotRedis => "NotRedis",
        DownCause::PortIsTls => "PortIsTls",
        DownCause::PortIsPlain => "PortIsPlain",
        DownCause::Certificate => "Certificate",
        DownCause::ClientCertificate => "ClientCertificate",
        DownCause::IsReplica => "IsReplica",
        DownCause::SameServer => "SameServer",
        DownCause::IsSentinel => "IsSentinel",
        DownCause::InCluster => "InCluster",
        DownCause::NotInCluster => "NotInCluster",
        DownCause::UnknownGroup => "UnknownGroup",
        DownCause::NotSentinel => "NotSentinel",
        DownCause::SentinelLogin => "SentinelLogin",
        DownCause::Sentinels => "Sentinels",
        DownCause::Other => "Other",
        DownCause::NoCredentials => "NoCredentials",
        DownCause::TooManyClients => "TooManyClients",
        DownCause::UnsupportedProxy => "UnsupportedProxy",
        DownCause::Unsafe => "Unsafe",
    }
}

/// Names the kind of a finding.
#[must_use]
pub fn finding_kind(value: FindingKind) -> &'static str {
    match value {
        FindingKind::NoQuorum => "NoQuorum",
        FindingKind::Down(_) => "Down",
        FindingKind::RecentlyRestarted => "RecentlyRestarted",
        FindingKind::NewDeployment => "NewDeployment",
        FindingKind::OldVersion => "OldVersion",
        FindingKind::Eviction => "Eviction",
        FindingKind::MemoryNearlyFull => "MemoryNearlyFull",
        FindingKind::NoMemoryLimit => "NoMemoryLimit",
        FindingKind::RefusesWrites => "RefusesWrites",
        FindingKind::ReplicasNotAsked => "ReplicasNotAsked",
        FindingKind::TooFewReplicas => "TooFewReplicas",
        FindingKind::NoSpareReplica => "NoSpareReplica",
        FindingKind::NoAppendOnlyFile => "NoAppendOnlyFile",
        FindingKind::Fsync => "Fsync",
        FindingKind::DiskError => "DiskError",
        FindingKind::NotPermitted => "NotPermitted",
        FindingKind::UnknownCommands => "UnknownCommands",
        FindingKind::NotChecked => "NotChecked",
        FindingKind::NoTracking => "NoTracking",
        FindingKind::PlainText => "PlainText",
        FindingKind::EvenNodes => "EvenNodes",
        FindingKind::OneNode => "OneNode",
        FindingKind::Embedded => "Embedded",
        FindingKind::TightTimeout => "TightTimeout",
        FindingKind::ShortMaxTtl => "ShortMaxTtl",
        FindingKind::LongMaxTtl => "LongMaxTtl",
        FindingKind::SomeReplicasNotAsked => "SomeReplicasNotAsked",
        FindingKind::RestartsNotDetected => "RestartsNotDetected",
        FindingKind::Database => "Database",
        FindingKind::NotAccepted => "NotAccepted",
    }
}
