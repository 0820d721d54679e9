//! Tells a date that is data, such as a day of arrival, from a time that a handler has read from the clock. No I/O.

use time::macros::format_description;
use time::{Date, OffsetDateTime};

/// Stands for a time from the clock.
pub(super) const FROM_CLOCK: &str = "<time>";
/// Begins the text of a time that is some days ahead of the clock.
pub(super) const AHEAD: &str = "<in about ";
const DATE_LENGTH: usize = "2027-01-31".len();
const MINUTE_LENGTH: usize = "2027-01-31T23:59".len();
const SECONDS_OF_A_DAY: i64 = 86_400;

/// The date with which a text begins.
pub(crate) fn date_of(text: &str) -> Option<Date> {
    Date::parse(text.get(..DATE_LENGTH)?, format_description!("[year]-[month]-[day]")).ok()
}

/// The placeholder for a text that depends on the clock. None for any other text.
///
/// People choose dates and whole minutes. So a time with seconds comes from a clock, and any date around today may.
pub(super) fn mask(text: &str, now: OffsetDateTime) -> Option<String> {
    let days_ahead = (date_of(text)? - now.date()).whole_days();
    let seconds = text.get(MINUTE_LENGTH..).and_then(|rest| rest.strip_prefix(':')).unwrap_or_default();
    let has_seconds = seconds.trim_start_matches(['0', '.']).starts_with(|next: char| next.is_ascii_digit());
    match days_ahead {
        -1..=1 => Some(FROM_CLOCK.to_owned()),
        _ if !has_seconds => None,
        2.. => Some(format!("{AHEAD}{days_ahead} days>")),
        _ => Some(FROM_CLOCK.to_owned()),
    }
}

/// Whether a number is a time between yesterday and next year, in seconds, milliseconds, microseconds or nanoseconds since 1970.
pub(super) fn is_epoch_time(number: &str, now: OffsetDateTime) -> bool {
    let Some(Ok(whole)) = number.split('.').next().map(str::parse::<i64>) else { return false };
    let now = now.unix_timestamp();
    let near = now - SECONDS_OF_A_DAY..now + 400 * SECONDS_OF_A_DAY;
    [1, 1_000, 1_000_000, 1_000_000_000].iter().any(|per_second| near.contains(&(whole / per_second)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_come_from_the_clock_is_masked() {
        for (text, expected) in [
            ("2027-03-10", Some(FROM_CLOCK)),
            ("2027-03-11T00:00:00+00:00", Some(FROM_CLOCK)),
            ("2026-01-01T10:00:00.004Z", Some(FROM_CLOCK)),
            ("2027-03-17T12:00:07Z", Some("<in about 7 days>")),
            ("2027-03-17T15:30:00.000+01:00", None),
            ("2027-03-17", None),
            ("1990-12-24", None),
            ("2027-03-1é", None),
        ] {
            assert_eq!(mask(text, time::macros::datetime!(2027-03-10 12:00 UTC)).as_deref(), expected, "{text}");
        }
    }
}
