//! The endpoints that a service of an older release does not have.

/// A further control endpoint at `mesh.ctl.<service>.<name>`, which any one replica answers.
///
/// Programs match on [`Endpoint`](crate::Endpoint) exhaustively, so new endpoints are added here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extension {
    /// Lists the subscribers with their pauses, rate limits and backlogs.
    SubscriberList,
    /// Pauses a subscriber.
    SubscriberPause,
    /// Resumes a subscriber.
    SubscriberResume,
    /// Previews a rebuild.
    RebuildPreview,
    /// Starts a rebuild.
    RebuildStart,
    /// Shows the progress of a rebuild.
    RebuildShow,
    /// Runs a redrive and rolls it back.
    DeadRehearse,
    /// Lists what an operator can do in a flow.
    ActList,
    /// Tries an act, and changes nothing.
    ActPreview,
    /// Carries an act out.
    ActApply,
}

impl Extension {
    /// Every extension.
    pub const ALL: &[Self] = &[
        Self::SubscriberList,
        Self::SubscriberPause,
        Self::SubscriberResume,
        Self::RebuildPreview,
        Self::RebuildStart,
        Self::RebuildShow,
        Self::DeadRehearse,
        Self::ActList,
        Self::ActPreview,
        Self::ActApply,
    ];

    /// The end of the subject.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SubscriberList => "subscriber.list",
            Self::SubscriberPause => "subscriber.pause",
            Self::SubscriberResume => "subscriber.resume",
            Self::RebuildPreview => "rebuild.preview",
            Self::RebuildStart => "rebuild.start",
            Self::RebuildShow => "rebuild.show",
            Self::DeadRehearse => "dead.rehearse",
            Self::ActList => "act.list",
            Self::ActPreview => "act.preview",
            Self::ActApply => "act.apply",
        }
    }
}
