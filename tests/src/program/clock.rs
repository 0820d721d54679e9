//! A clock that tests can skew while its process runs. Services take every timestamp and time-based id from it, because
//! `clippy.toml` bans the system clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use envelope::Timestamp;
use sagamesh::clock::{Clock, SharedClock, System};
use uuid::Uuid;

/// The variable that names the file with the clock's offset, in seconds.
pub(crate) const VARIABLE: &str = "SHOP_CLOCK";
/// The bits of a UUIDv7 below its timestamp, which is in milliseconds since 1970.
const RANDOM_BITS: u32 = 80;

/// The system clock plus the offset that the file currently holds. Without the file, the offset is zero.
#[derive(Debug)]
struct Adjustable {
    file: PathBuf,
}

/// The clock of this process.
pub(super) fn clock() -> SharedClock {
    match std::env::var_os(VARIABLE) {
        Some(file) => Arc::new(Adjustable { file: file.into() }),
        None => Arc::new(System),
    }
}

/// Sets the clock offset of every process that reads this file.
pub(crate) fn adjust(file: &Path, seconds_ahead: i64) -> std::io::Result<()> {
    // Write and rename, so that a reader never sees a partly written number.
    let next = file.with_extension("next");
    std::fs::write(&next, seconds_ahead.to_string())?;
    std::fs::rename(next, file)
}

impl Clock for Adjustable {
    fn now(&self) -> Timestamp {
        let seconds: i64 = std::fs::read_to_string(&self.file).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let now = System.now().as_offset();
        let by = Duration::from_secs(seconds.unsigned_abs());
        Timestamp::from_offset(if seconds < 0 { now - by } else { now + by })
    }

    fn draw_id(&self) -> Uuid {
        let random = System.draw_id().as_u128() & ((1 << RANDOM_BITS) - 1);
        Uuid::from_u128(u128::from(self.now().unix_millis().unsigned_abs()) << RANDOM_BITS | random)
    }

    fn random(&self) -> f64 {
        System.random()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_ids_follow_the_offset_in_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("clock");
        let clock = Adjustable { file: file.clone() };
        let hours_ahead = |clock: &Adjustable| {
            let drawn = i64::try_from(clock.draw_id().as_u128() >> RANDOM_BITS).unwrap();
            let right = System.now().unix_millis();
            [clock.now().unix_millis(), drawn].map(|millis| (millis - right + 1_800_000).div_euclid(3_600_000))
        };
        assert_eq!(hours_ahead(&clock), [0, 0]);
        for hours in [2, -3] {
            adjust(&file, hours * 3_600).unwrap();
            assert_eq!(hours_ahead(&clock), [hours, hours]);
        }
        assert_eq!(clock.draw_id().get_version_num(), 7);
    }
}
