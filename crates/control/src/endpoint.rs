//! The endpoints and their subjects.

use uuid::Uuid;

/// A control endpoint, which a service serves at `mesh.ctl.<service>.<name>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// The state of each process. Every replica replies; at the other endpoints any one does.
    Status,
    /// The state of the outbox.
    Outbox,
    /// The delivery state of some events.
    Explain,
    /// Compares the sent events with the stream.
    Reconcile,
    /// Commits an event that has no subscribers, to test the route to the stream.
    RouteProbe,
    /// Why an event is not published yet.
    OutboxWhy,
    /// Previews a retry.
    OutboxPreview,
    /// Starts a retry.
    OutboxRetry,
    /// Lists dead letters.
    DeadList,
    /// Shows one dead letter.
    DeadShow,
    /// Previews a redrive or a discard.
    DeadPreview,
    /// Starts a redrive.
    DeadRedrive,
    /// Discards dead letters.
    DeadDiscard,
    /// Lists operations.
    OperationList,
    /// Shows the progress of an operation.
    OperationShow,
    /// Stops an operation.
    OperationStop,
    /// The service's part in some flows. Its messages are in the crate `replay`.
    Capture,
    /// Takes one step of a replay, in a sandbox only. Its messages are in the crate `replay`.
    Replay,
}

impl Endpoint {
    /// Every endpoint.
    pub const ALL: [Self; 18] = [
        Self::Status,
        Self::Outbox,
        Self::Explain,
        Self::Reconcile,
        Self::RouteProbe,
        Self::OutboxWhy,
        Self::OutboxPreview,
        Self::OutboxRetry,
        Self::DeadList,
        Self::DeadShow,
        Self::DeadPreview,
        Self::DeadRedrive,
        Self::DeadDiscard,
        Self::OperationList,
        Self::OperationShow,
        Self::OperationStop,
        Self::Capture,
        Self::Replay,
    ];

    /// The end of the subject.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Outbox => "outbox",
            Self::Explain => "explain",
            Self::Reconcile => "reconcile",
            Self::RouteProbe => "route.probe",
            Self::OutboxWhy => "outbox.why",
            Self::OutboxPreview => "outbox.preview",
            Self::OutboxRetry => "outbox.retry",
            Self::DeadList => "dead.list",
            Self::DeadShow => "dead.show",
            Self::DeadPreview => "dead.preview",
            Self::DeadRedrive => "dead.redrive",
            Self::DeadDiscard => "dead.discard",
            Self::OperationList => "operation.list",
            Self::OperationShow => "operation.show",
            Self::OperationStop => "operation.stop",
            Self::Capture => "capture",
            Self::Replay => "replay",
        }
    }

    /// The subject at which `service` answers.
    #[must_use]
    pub fn subject(self, service: &str) -> String {
        format!("mesh.ctl.{service}.{}", self.name())
    }

    /// Whether only a service with a database has it.
    #[must_use]
    pub const fn needs_outbox(self) -> bool {
        matches!(
            self,
            Self::Outbox
                | Self::Reconcile
                | Self::RouteProbe
                | Self::OutboxWhy
                | Self::OutboxPreview
                | Self::OutboxRetry
        )
    }

    /// The name in the NATS service API, which allows no dots.
    #[must_use]
    pub fn service_api_name(self) -> String {
        self.name().replace('.', "-")
    }

    /// The queue group to subscribe in. One subscriber of each group receives a request, so `status` has a group per instance.
    #[must_use]
    pub fn queue_group(self, instance: Uuid) -> String {
        match self {
            Self::Status => instance.to_string(),
            _ => "any".to_owned(),
        }
    }
}
