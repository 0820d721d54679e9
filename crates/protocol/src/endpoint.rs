//! The endpoints and their subjects.

use uuid::Uuid;

/// Generates [`Endpoint`] from one table, so that no endpoint can be missing from [`Endpoint::ALL`].
macro_rules! endpoints {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A control endpoint, which a service serves at `mesh.ctl.<service>.<name>`. A service of an older release lacks some.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Endpoint {
            $($(#[$doc])* $variant,)*
        }

        impl Endpoint {
            /// Every endpoint.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The end of the subject.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

endpoints! {
    /// The state of each process. Every replica replies; at the other endpoints any one does.
    Status = "status",
    /// The state of the outbox.
    Outbox = "outbox",
    /// The delivery state of some events.
    Explain = "explain",
    /// Compares the sent events with the stream.
    Reconcile = "reconcile",
    /// Commits an event that has no subscribers, to test the route to the stream.
    RouteProbe = "route.probe",
    /// Why an event is not published yet.
    OutboxWhy = "outbox.why",
    /// Previews a retry.
    OutboxPreview = "outbox.preview",
    /// Starts a retry.
    OutboxRetry = "outbox.retry",
    /// Lists dead letters.
    DeadList = "dead.list",
    /// Shows one dead letter.
    DeadShow = "dead.show",
    /// Previews a redrive or a discard.
    DeadPreview = "dead.preview",
    /// Starts a redrive.
    DeadRedrive = "dead.redrive",
    /// Discards dead letters.
    DeadDiscard = "dead.discard",
    /// Lists operations.
    OperationList = "operation.list",
    /// Shows the progress of an operation, or the [history](crate::history) of dead letters.
    OperationShow = "operation.show",
    /// Stops an operation.
    OperationStop = "operation.stop",
    /// The service's part in some flows. Its messages are in the crate `replay`.
    Capture = "capture",
    /// Takes one step of a replay, in a sandbox only. Its messages are in the crate `replay`.
    Replay = "replay",
    /// Lists the subscribers with their pauses, rate limits and backlogs.
    SubscriberList = "subscriber.list",
    /// Pauses a subscriber.
    SubscriberPause = "subscriber.pause",
    /// Resumes a subscriber.
    SubscriberResume = "subscriber.resume",
    /// Previews a rebuild.
    RebuildPreview = "rebuild.preview",
    /// Starts a rebuild.
    RebuildStart = "rebuild.start",
    /// Shows the progress of a rebuild.
    RebuildShow = "rebuild.show",
    /// Runs a redrive and rolls it back.
    DeadRehearse = "dead.rehearse",
    /// Lists what an operator can do in a flow.
    ActList = "act.list",
    /// Tries an act, and changes nothing.
    ActPreview = "act.preview",
    /// Carries an act out.
    ActApply = "act.apply",
    /// Lets the service go on after events that it may have missed.
    GapAccept = "gap.accept",
}

impl Endpoint {
    /// The subject at which `service` answers.
    #[must_use]
    pub fn subject(self, service: &str) -> String {
        format!("mesh.ctl.{service}.{}", self.name())
    }

    /// Whether only a service with a database serves it.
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
