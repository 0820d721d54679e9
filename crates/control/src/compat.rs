//! The released enums of endpoints, each with a part of [`endpoint::Endpoint`].
#![expect(clippy::disallowed_types, reason = "the released types are defined here")]

use uuid::Uuid;

use crate::endpoint;

/// Declares a released enum that programs match on exhaustively, and converts it to the complete enum that has replaced it.
#[doc(hidden)]
#[macro_export]
macro_rules! frozen_enum {
    ($(#[$attribute:meta])* $name:ident of $complete:ty: $($variant:ident)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $(#[$attribute])*
        pub enum $name {
            $($variant,)*
        }

        impl $name {
            const VARIANTS: [Self; [$($name::$variant),*].len()] = [$(Self::$variant),*];

            const fn complete(self) -> $complete {
                match self {
                    $(Self::$variant => <$complete>::$variant,)*
                }
            }
        }
    };
}

frozen_enum! {
    Endpoint of endpoint::Endpoint:
    Status Outbox Explain Reconcile RouteProbe OutboxWhy OutboxPreview OutboxRetry DeadList DeadShow DeadPreview DeadRedrive
    DeadDiscard OperationList OperationShow OperationStop Capture Replay
}

impl Endpoint {
    pub const ALL: [Self; 18] = Self::VARIANTS;

    pub const fn name(self) -> &'static str {
        self.complete().name()
    }

    pub fn subject(self, service: &str) -> String {
        self.complete().subject(service)
    }

    pub const fn needs_outbox(self) -> bool {
        self.complete().needs_outbox()
    }

    pub fn service_api_name(self) -> String {
        self.complete().service_api_name()
    }

    pub fn queue_group(self, instance: Uuid) -> String {
        self.complete().queue_group(instance)
    }
}

frozen_enum! {
    #[non_exhaustive]
    Extension of endpoint::Endpoint:
    SubscriberList SubscriberPause SubscriberResume RebuildPreview RebuildStart RebuildShow DeadRehearse ActList ActPreview ActApply
}

impl Extension {
    pub const ALL: &[Self] = &Self::VARIANTS;

    pub const fn name(self) -> &'static str {
        self.complete().name()
    }
}
