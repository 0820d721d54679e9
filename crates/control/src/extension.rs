//! The endpoints that a service of an older release does not have.

/// A further control endpoint at `mesh.ctl.<service>.<name>`, which any one replica answers.
///
/// Programs match on [`Endpoint`](crate::Endpoint) exhaustively, so new endpoints are added here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extension {}

impl Extension {
    /// Every extension.
    pub const ALL: &[Self] = &[];

    /// The end of the subject.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {}
    }
}
