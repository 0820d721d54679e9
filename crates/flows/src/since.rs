//! The start of a time range, as people type it.

use std::str::FromStr;

use envelope::Timestamp;
use time::Duration;

/// The start of a time range: an instant, or a duration before now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// This long before now.
    Ago(Duration),
    /// At this instant.
    At(Timestamp),
}

impl Since {
    /// The instant, seen from `now`.
    pub fn before(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Ago(ago) => Timestamp::from_offset(now.as_offset().saturating_sub(ago)),
            Self::At(at) => at,
        }
    }
}

impl FromStr for Since {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let unusable =
            || format!("{text:?} is neither like 90s, 15m, 2h or 7d nor an instant like 2026-01-31T09:30:00Z");
        if text.contains('T') {
            let format = &time::format_description::well_known::Rfc3339;
            return time::OffsetDateTime::parse(text, format)
                .map(Timestamp::from_offset)
                .map(Self::At)
                .map_err(|_| unusable());
        }
        // humantime would also take `5M`, for five months, and would refuse `+5m`.
        let unit = text.chars().last().ok_or_else(unusable)?;
        let seconds = match unit {
            's' => 1,
            'm' => 60,
            'h' => 3_600,
            'd' => 86_400,
            _ => return Err(unusable()),
        };
        let count: u32 = text[..text.len() - unit.len_utf8()].parse().map_err(|_| unusable())?;
        Ok(Self::Ago(Duration::seconds(i64::from(count) * seconds)))
    }
}
