//! Tells whether a date or a time differs only because a replay runs later than its capture.
//!
//! Two runs on one day agree on today's date, so they cannot show that it varies. It shows in that it has moved exactly as far as
//! the clock has.

use std::time::Duration;

use envelope::Timestamp;

const HOUR: Duration = Duration::from_secs(3600);
/// The hours by which a time zone can be behind and ahead of UTC.
const ZONES: (u32, u32) = (12, 14);
/// A date that is more days away from its flow is not suspected of coming from the clock.
const NEAR_DAYS: i64 = 400;
/// How far a month's length or a weekend can move a date that is computed from today's.
const CALENDAR_DAYS: i64 = 3;

/// `Y`, `M`, `D`, `h` and `m` stand for digits.
const FORMATS: [(&str, Unit); 16] = [
    ("YYYY-MM-DD", Unit::Day),
    ("YYYY/MM/DD", Unit::Day),
    ("YYYYMMDD", Unit::Day),
    ("DD.MM.YYYY", Unit::Day),
    ("DD/MM/YYYY", Unit::Day),
    ("MM/DD/YYYY", Unit::Day),
    ("DD MM YYYY", Unit::Day),
    ("MM DD, YYYY", Unit::Day),
    ("YYYY-MM-DDThh:mm", Unit::Minute),
    ("YYYY-MM-DD hh:mm", Unit::Minute),
    ("YYYY-MM-DDThh", Unit::Hour),
    ("YYYY-MM-DD hh", Unit::Hour),
    ("YYYY-MM", Unit::Month),
    ("YYYYMM", Unit::Month),
    ("MM YYYY", Unit::Month),
    ("YYYY", Unit::Year),
];
const MONTHS: &str = "January February March April May June July August September October November December";

/// How much the clock has to do with a difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Drift {
    /// Nothing.
    Unrelated,
    /// Another time zone, or the calendar, could explain it. So could a change of the code.
    Possible,
    /// The value has moved exactly as far as the clock.
    Explained,
}

/// The times at which the expected values were made, and that of the replay.
#[derive(Debug, Clone)]
pub struct Clock {
    then: Vec<Timestamp>,
    now: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Minute,
    Hour,
    Day,
    Month,
    Year,
}

impl Clock {
    /// A step may pass on a date that an earlier one has made, so any of the times `then` can be its origin.
    pub fn new(then: impl IntoIterator<Item = Timestamp>, now: Timestamp) -> Self {
        Self { then: then.into_iter().collect(), now }
    }

    /// Compares two texts, which may have dates anywhere in them.
    pub fn drift(&self, old: &str, new: &str) -> Drift {
        let old = in_digits(old);
        let new = in_digits(new);
        let in_format = |(format, unit): (&str, Unit)| {
            let (old_rest, old_times) = split(&old, format);
            let (new_rest, new_times) = split(&new, format);
            let moved = old_times.into_iter().zip(new_times).filter(|(old, new)| old != new);
            let least = moved.map(|(old, new)| self.drift_of(old, new, unit)).min();
            least.filter(|_| old_rest == new_rest)
        };
        FORMATS.into_iter().filter_map(in_format).max().unwrap_or(Drift::Unrelated)
    }

    fn drift_of(&self, old: Timestamp, new: Timestamp, unit: Unit) -> Drift {
        let shift = unit.count(new) - unit.count(old);
        let since = |then: &Timestamp| {
            let is_near = (Unit::Day.count(old) - Unit::Day.count(*then)).abs() <= NEAR_DAYS;
            // Any number of four digits reads as a year.
            if !is_near && matches!(unit, Unit::Month | Unit::Year) {
                return Drift::Unrelated;
            }
            let local =
                |time: Timestamp, zone: u32| unit.count((time.as_offset() + HOUR * zone - HOUR * ZONES.0).into());
            if (0..=ZONES.0 + ZONES.1).any(|zone| local(self.now, zone) - local(*then, zone) == shift) {
                return Drift::Explained;
            }
            let elapsed = unit.count(self.now) - unit.count(*then);
            let leeway = if elapsed == 0 { 1 } else { CALENDAR_DAYS };
            if unit == Unit::Day && is_near && (shift - elapsed).abs() <= leeway {
                Drift::Possible
            } else {
                Drift::Unrelated
            }
        };
        self.then.iter().map(since).max().unwrap_or(Drift::Unrelated)
    }
}

impl Unit {
    /// The whole units from a fixed beginning to `time`.
    fn count(self, time: Timestamp) -> i64 {
        let minutes = time.unix_millis().div_euclid(60_000);
        let year = i64::from(time.as_offset().year());
        match self {
            Self::Minute => minutes,
            Self::Hour => minutes.div_euclid(60),
            Self::Day => minutes.div_euclid(24 * 60),
            Self::Month => year * 12 + i64::from(u8::from(time.as_offset().month())),
            Self::Year => year,
        }
    }
}

/// Writes each English name of a month, and each lone digit, with two digits.
fn in_digits(text: &str) -> String {
    let word = |piece: &str| {
        let word = piece.trim_end_matches(|it: char| !it.is_alphanumeric());
        let month = MONTHS.split(' ').position(|month| word == month || word == &month[..3]);
        let number = month.map(|index| index + 1).or_else(|| word.parse().ok().filter(|_| word.len() == 1));
        number.map_or_else(|| piece.to_owned(), |number| format!("{number:02}{}", &piece[word.len()..]))
    };
    text.split_inclusive(|it: char| !it.is_alphanumeric()).map(word).collect()
}

/// Takes the times of one format out of a text. A zero byte marks the place of each.
fn split(text: &str, format: &str) -> (Vec<u8>, Vec<Timestamp>) {
    let text = text.as_bytes();
    let is_digit = |at: usize| text.get(at).is_some_and(u8::is_ascii_digit);
    let mut rest = Vec::new();
    let mut times = Vec::new();
    let mut at = 0;
    while at < text.len() {
        let stands_alone = (at == 0 || !is_digit(at - 1)) && !is_digit(at + format.len());
        match text.get(at..at + format.len()).filter(|_| stands_alone).and_then(|part| parse(part, format)) {
            Some(time) => {
                times.push(time);
                rest.push(0);
                at += format.len();
            }
            None => {
                rest.push(text[at]);
                at += 1;
            }
        }
    }
    (rest, times)
}

fn parse(text: &[u8], format: &str) -> Option<Timestamp> {
    let fits = |(byte, form): (&u8, u8)| if b"YMDhm".contains(&form) { byte.is_ascii_digit() } else { *byte == form };
    if !text.iter().zip(format.bytes()).all(fits) {
        return None;
    }
    let text = str::from_utf8(text).ok()?;
    let field = |name: &str, absent| format.find(name).map_or(absent, |at| &text[at..at + name.len()]);
    let date = format!("{}-{}-{}", field("YYYY", ""), field("MM", "01"), field("DD", "01"));
    Timestamp::from_rfc3339(&format!("{date}T{}:{}:00Z", field("hh", "00"), field("mm", "00"))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(then: &str, now: &str) -> Clock {
        Clock::new([Timestamp::from_rfc3339(then).unwrap()], Timestamp::from_rfc3339(now).unwrap())
    }

    #[test]
    fn only_a_value_that_has_moved_as_far_as_the_clock_is_explained() {
        let ten_days_later = clock("2026-12-26T09:30:00Z", "2027-01-05T09:30:00Z");
        for (old, new, drift) in [
            ("2027-01-09", "2027-01-19", Drift::Explained),
            ("2027-01-09T00:00:00Z", "2027-01-19T00:00:00Z", Drift::Explained),
            ("due on Dec 26, 2026", "due on Jan 5, 2027", Drift::Explained),
            ("R-20261226-7 of 20200101", "R-20270105-7 of 20200101", Drift::Explained),
            ("2026/0042", "2027/0042", Drift::Explained),
            ("2026-12-26T09:45", "2027-01-05T09:45", Drift::Explained),
            ("2027-01-09", "2027-01-20", Drift::Possible),
            ("2027-01-09", "2027-02-04", Drift::Unrelated),
            ("R-20261226-7", "R-20270105-8", Drift::Unrelated),
            ("1999", "2000", Drift::Unrelated),
            ("1990-04-12", "1990-04-21", Drift::Unrelated),
        ] {
            assert_eq!(ten_days_later.drift(old, new), drift, "{old}, now {new}");
        }
        let at_once = clock("2027-01-05T09:30:00Z", "2027-01-05T09:30:20Z");
        assert_eq!(at_once.drift("2027-01-19", "2027-01-20"), Drift::Possible);
        assert_eq!(at_once.drift("2027-01-19", "2027-01-21"), Drift::Unrelated);
    }

    #[test]
    fn no_text_is_explained_by_a_clock_that_has_not_moved() {
        let stopped = clock("2027-01-05T09:30:00Z", "2027-01-05T09:30:00Z");
        let mut random = fastrand::Rng::with_seed(1);
        let pieces = ["2027", "9999", "0000", "01", "12", "31", "5", "-", "/", ":", "T", " ", "May", "é"];
        for _ in 0..2000 {
            let mut text = || String::from_iter((0..random.usize(..9)).map(|_| pieces[random.usize(..pieces.len())]));
            let old = text();
            let new = text();
            assert_ne!(stopped.drift(&old, &new), Drift::Explained, "{old}, now {new}");
        }
    }
}
