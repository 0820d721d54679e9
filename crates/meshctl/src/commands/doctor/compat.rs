//! The module `meshctl::doctor` as it was released. Programs match on its `Finding` exhaustively.

use std::fmt;

use serde::Serialize;

pub use super::{Doctor, State};

control::frozen_enum! {
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    Finding of super::Finding:
    BrokerUnreachable ServerTooOld SyncLazy SyncUnknown JetstreamOff JetstreamAway CopyBehind OperatorSpeaks
    PermissionsUntried StreamUnreadable AssetMissing AssetDrifted ConsumerUndeclared DeliveryUnseen NobodyPulls
    NothingSettled ServicesUnknown ServiceSilent ServiceUnreadable ReplicasNotReady ReplicasTroubled OutboxUnknown
    OutboxGaveUp OutboxStale RouteBroken
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Findings {
    pub healthy: bool,
    pub checks: Vec<Check>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    pub name: String,
    pub state: State,
    pub detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl Check {
    fn complete(&self) -> super::Check {
        let Self { name, state, detail, finding, remedy } = self.clone();
        super::Check { name, state, detail, finding: finding.map(Finding::complete), remedy }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.complete().fmt(f)
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        super::Findings { healthy: self.healthy, checks: self.checks.iter().map(Check::complete).collect() }.fmt(f)
    }
}
