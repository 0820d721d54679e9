//! Re-exports the types of the crate [`flows`] under their public paths and names in `meshctl`.

pub use flows::{cause, progress, state};

/// An event as the stream recorded it.
pub mod fact {
    pub use flows::{ROUTE_PROBED, RecordedEvent as StoredFact, display_name as spoken};
}

/// The declared kinds of flows.
pub mod kinds {
    use client::declarations::Declarations;

    /// [`flows::Kinds`], made from a mesh's declarations.
    #[derive(Debug, Clone, Default)]
    pub struct Kinds(flows::Kinds);

    impl Kinds {
        /// The same as [`Declarations::kinds`].
        pub fn new(declarations: &Declarations) -> Self {
            Self(declarations.kinds())
        }
    }

    impl std::ops::Deref for Kinds {
        type Target = flows::Kinds;

        fn deref(&self) -> &flows::Kinds {
            &self.0
        }
    }
}

/// Events that are published in several major versions.
pub mod occurrence {
    pub use flows::NewerVersion as Twin;
}

/// Short summaries of event bodies.
pub mod phrase {
    pub use flows::summary::{money, phrase};
}

/// The timeline of a flow.
pub mod timeline {
    pub use flows::{Timeline, TimelineEvent as TimelineFact};
}
