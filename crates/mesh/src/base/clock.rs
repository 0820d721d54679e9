//! Time, ids and randomness. No other module reads them from the system.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use envelope::Timestamp;
use time::OffsetDateTime;
use uuid::Uuid;

/// A source of time, ids and randomness. A service uses [`System`]; tests and replays inject their own.
///
/// Leases, deadlines and due times use the database's clock instead.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// The current instant, UTC, with millisecond precision.
    fn now(&self) -> Timestamp;
    /// A new id for the root of a flow: time-ordered, never derived.
    fn draw_id(&self) -> Uuid;
    /// A number in `0.0..1.0` for jitter.
    fn random(&self) -> f64;
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

/// The system clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct System;

#[expect(clippy::disallowed_methods, reason = "the one place where the ambient clock and ids enter")]
impl Clock for System {
    fn now(&self) -> Timestamp {
        Timestamp::from_offset(OffsetDateTime::now_utc())
    }

    fn draw_id(&self) -> Uuid {
        Uuid::now_v7()
    }

    fn random(&self) -> f64 {
        // 53 random bits fill the mantissa of a double exactly.
        let bits = Uuid::new_v4().as_u128() as u64 >> 11;
        bits as f64 / (1_u64 << 53) as f64
    }
}

/// The time of a test bed, which replaces the database's clock for due times. A running service never sets it.
#[derive(Debug, Default)]
pub(crate) struct SimulatedTime(Mutex<Option<OffsetDateTime>>);

impl SimulatedTime {
    pub(crate) fn get(&self) -> Option<OffsetDateTime> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(feature = "testing")]
    pub(crate) fn set(&self, now: OffsetDateTime) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
    }
}

/// Scales `base` by a random factor between 0.5 and 1.0, so that replicas that fail together do not retry together.
#[must_use]
pub fn jittered(base: Duration, clock: &dyn Clock) -> Duration {
    base.mul_f64(0.5 + clock.random() / 2.0)
}
