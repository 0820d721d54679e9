//! The released enum of metrics, with a part of [`Name`].

use super::name::{Definition, Name};

control::frozen_enum! {
    #[derive(Hash)]
    Metric of Name:
    OutboxPending OutboxOldestPending OutboxFailed PublishLatency RelayPublished RelayFailures RelayLeases RelayState
    Compensations StuckFlows Duplicates InboxLag ConsumerPending ConsumerInFlight ConsumerRebuilds Verdicts DeadLetters
    Redriven RedriveFailures Discarded OutboxRetried Republished OpsEventsDropped ReconcileChecked ReconcileVerifiedAge
    ReconcileFailures JanitorRows JanitorPartitions JanitorFailures SequenceGaps ReadinessCheck BrokerConnected
    BrokerReconnects HttpRequests IdempotentRequests PoolWait PoolConnections OldestTransaction DeadTuples BuildInfo
    ProcessCpu ProcessMemory ProcessFiles
}

impl Metric {
    pub const ALL: &[Self] = &Self::VARIANTS;

    pub const fn definition(self) -> Definition {
        self.complete().definition()
    }
}
