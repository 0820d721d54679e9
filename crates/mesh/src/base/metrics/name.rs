//! Defines the name, type, labels and help text of every metric at `/metrics`.

/// The Prometheus type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only grows; look at its rate.
    Counter,
    /// The current value.
    Gauge,
    /// A distribution over fixed buckets.
    Histogram,
}

/// The name, type, labels and help text of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// The name at `/metrics`. Users' dashboards and alerts depend on it.
    pub name: &'static str,
    /// The Prometheus type.
    pub kind: Kind,
    /// The labels of each series, all of them bounded sets.
    pub labels: &'static [&'static str],
    /// The help text at `/metrics`.
    pub help: &'static str,
}

/// Generates [`Name`] and its table, so that no variant can be without a definition.
macro_rules! metrics {
    ($($variant:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal;)*) => {
        /// A metric of the mesh.
        #[derive(Debug, Clone, Copy)]
        pub(super) enum Name {
            $($variant,)*
        }

        impl Name {
            const ALL: &'static [Self] = &[$(Self::$variant),*];

            pub(super) const fn definition(self) -> Definition {
                match self {
                    $(Self::$variant => Definition {
                        name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help,
                    },)*
                }
            }
        }
    };
}

metrics! {
    OutboxPending: Gauge "outbox_pending_count" []
        "Events that are committed and not yet acknowledged by the stream; an estimate from about 100,000 on";
    OutboxOldestPending: Gauge "outbox_oldest_pending_seconds" []
        "Age of the oldest unacknowledged event in seconds, excluding those behind a failed one; 0 when there is none";
    OutboxFailed: Gauge "outbox_failed_count" []
        "Events that the relay failed to publish and no longer retries; each blocks its key until it is redriven";
    PublishLatency: Histogram "outbox_publish_latency_seconds" []
        "Seconds from the insert of an event to its acknowledgement by the stream";
    RelayPublished: Counter "relay_published_total" ["method"]
        "Events acknowledged by the stream, by how they were sent: batch or single";
    RelayFailures: Counter "relay_failures_total" ["reason"]
        "Publishes that were refused, timed out or could not be recorded";
    RelayLeases: Gauge "relay_leases" []
        "Bucket groups that the relay of this process has leased";
    RelayState: Gauge "relay_state" ["state"]
        "1 for the state that the relay of this process is in, 0 for the others";
    Compensations: Counter "saga_compensation_total" ["action"]
        "Business effects that were undone: refunds, releases, cancellations";
    StuckFlows: Gauge "saga_stuck_count" []
        "Flows that are past their deadline and not finished";
    Duplicates: Counter "inbox_duplicates_total" ["subscriber"]
        "Deliveries of events that the subscriber had already settled";
    InboxLag: Histogram "inbox_lag_seconds" ["subscriber"]
        "Seconds from the moment an event occurred until the subscriber settled it";
    ConsumerPending: Gauge "consumer_pending" []
        "Events in the stream that are for this service and were not delivered yet";
    ConsumerInFlight: Gauge "consumer_in_flight" []
        "Deliveries that this process is handling";
    ConsumerRebuilds: Counter "consumer_rebuilds_total" ["reason"]
        "Times that the pull consumer or its client was replaced";
    Verdicts: Counter "verdicts_total" ["verdict", "subscriber"]
        "Deliveries by how they ended";
    DeadLetters: Gauge "dead_letter_count" ["state", "needs"]
        "Parked and dead deliveries, by what they need: person, or nobody if they resume automatically";
    Redriven: Counter "dead_letter_redriven_total" ["subscriber"]
        "Dead letters that were redriven and settled";
    RedriveFailures: Counter "dead_letter_redrive_failures_total" ["subscriber"]
        "Redrives of dead letters that failed again";
    Discarded: Counter "dead_letter_discarded_total" []
        "Dead letters that an operator discarded";
    OutboxRetried: Counter "outbox_retried_total" []
        "Failed events that an operator returned to the outbox";
    Republished: Counter "reconcile_republished_total" []
        "Events that the stream had lost and that were published again";
    OpsEventsDropped: Counter "ops_events_dropped_total" []
        "Operational events that were dropped because they could not be published";
    ReconcileChecked: Gauge "reconcile_checked_count" []
        "Events that the last reconciliation of the outbox with the stream checked";
    ReconcileVerifiedAge: Gauge "reconcile_verified_age_seconds" []
        "Seconds since all acknowledged events were last verified to be in the stream or republished";
    ReconcileFailures: Counter "reconcile_failures_total" []
        "Reconciliations of the outbox with the stream that did not finish";
    JanitorRows: Counter "janitor_rows_removed_total" ["table"]
        "Rows that were deleted because they are no longer needed";
    JanitorPartitions: Counter "janitor_partitions_removed_total" ["table"]
        "Partitions that were dropped because nothing in them is needed any more";
    JanitorFailures: Counter "janitor_failures_total" ["reason"]
        "Postponed removals: the data was held, or the retention or the state of the stream or database was unknown";
    SequenceGaps: Counter "key_sequence_gap_total" ["subscriber"]
        "Events that were settled after a later event of the same key and had been missing until then";
    ReadinessCheck: Gauge "readiness_check" ["check"]
        "1 while the check passes: schema, database, broker, buckets, consumer, program, gap. Some may fail temporarily in a ready process";
    BrokerConnected: Gauge "broker_connected" []
        "1 while JetStream answers over the connection to NATS, else 0";
    BrokerReconnects: Counter "broker_reconnects_total" []
        "Reconnections to NATS";
    BrokerUnanswered: Counter "broker_unanswered_total" []
        "Times that a NATS server was given up, because JetStream did not answer through it for ten seconds";
    HttpRequests: Histogram "http_request_seconds" ["operation", "status"]
        "Seconds from the head of a request to the head of its reply";
    IdempotentRequests: Counter "http_idempotency_total" ["operation", "outcome"]
        "Requests with an Idempotency-Key: fresh, replayed, in_progress, mismatch or withheld";
    PoolWait: Histogram "database_pool_wait_seconds" []
        "Seconds that a transaction waited for a connection";
    PoolConnections: Gauge "database_pool_connections" ["state"]
        "Connections to the database, idle and in use";
    OldestTransaction: Gauge "database_oldest_transaction_seconds" []
        "Age of the oldest open transaction, which keeps dead rows from being removed; the log names its session";
    DeadTuples: Gauge "outbox_dead_tuple_count" []
        "Dead rows of the outbox that PostgreSQL has not removed yet";
    BuildInfo: Gauge "build_info" ["service", "build", "instance"]
        "Always 1; the labels identify the service, build and instance";
    ProcessCpu: Counter "process_cpu_seconds_total" []
        "User and system time of the process in whole seconds";
    ProcessMemory: Gauge "process_resident_memory_bytes" []
        "Memory of the process that is in RAM, in bytes";
    ProcessFiles: Gauge "process_open_fds" []
        "Open file descriptors of the process";
    IdConflicts: Counter "inbox_id_conflicts_total" ["subscriber"]
        "Deliveries that became dead letters because their event id had been settled with other content; not among the duplicates";
    FailedAfterClaim: Counter "inbox_failed_after_claim_total" ["subscriber"]
        "Deliveries whose program failed after it had committed its claim and its work. They are not retried";
    BackgroundFailing: Gauge "background_task_failing" ["task"]
        "1 while a background task or a timer has failed three times or more in a row, else 0";
    RolledBack: Gauge "database_rolled_back" []
        "1 from when the database is found to have gone back in time until an hour after its recovery, and while deliveries are held or it is incomplete";
    RollbackHeld: Gauge "database_rollback_held_count" []
        "Dead letters with the reason `diverged`, which a person has to settle";
    CertificateExpiry: Gauge "nats_certificate_expiry_timestamp_seconds" ["certificate"]
        "Unix time at which a certificate of the connection to NATS expires: server, authority or client. Absent without TLS";
    ConsumerBuckets: Gauge "consumer_buckets" []
        "Buckets of keys that this process owns, of 64, with order across replicas";
    StreamUsed: Gauge "stream_used_ratio" []
        "The stream's size as a share of its limit. Absent without a limit";
    StreamFullIn: Gauge "stream_full_in_seconds" []
        "Time until the stream is full at the present rate, allowing for what expires; infinite if it never is. Absent without a limit";
    StreamReplicasBehind: Gauge "stream_replicas_behind" []
        "Replicas of the stream that are offline, silent for ten seconds or over 1,000 operations behind";
    SubscriberAwaited: Gauge "subscriber_awaited_seconds" ["subscriber"]
        "Seconds since a rollout declared the subscriber, while its keys wait and this process lacks it or is not ready; else 0";
}

/// Lets the macros of the crate `metrics` take a [`Name`].
impl From<Name> for ::metrics::SharedString {
    fn from(metric: Name) -> Self {
        metric.definition().name.into()
    }
}

/// Every metric of the mesh.
pub fn definitions() -> impl Iterator<Item = Definition> {
    Name::ALL.iter().map(|metric| metric.definition())
}
