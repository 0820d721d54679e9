//! Numbers and times as the pages write them.

use envelope::Timestamp;

use crate::clock;

/// `12,400`. Rates below ten keep one decimal.
pub(super) fn number(value: f64) -> String {
    if value.fract() != 0.0 && value.abs() < 9.95 {
        return format!("{value:.1}");
    }
    let digits = format!("{:.0}", value.abs());
    let mut text = String::from(if value < 0.0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Milliseconds in the one or two largest units: `46 ms`, `10.7 s`, `2 min 5 s`.
pub(super) fn duration(milliseconds: f64) -> String {
    let sign = if milliseconds <= -1.0 { "-" } else { "" };
    let whole = milliseconds.abs() as u64;
    let seconds = whole / 1000;
    let (large, large_unit, small, small_unit) = match seconds {
        0 => return format!("{sign}{whole} ms"),
        1..60 if whole % 1000 < 100 => return format!("{sign}{seconds} s"),
        1..60 => return format!("{sign}{seconds}.{} s", whole % 1000 / 100),
        60..3600 => (seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => (seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => (seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    };
    if small == 0 {
        format!("{sign}{large} {large_unit}")
    } else {
        format!("{sign}{large} {large_unit} {small} {small_unit}")
    }
}

/// How long ago an instant in RFC 3339 was. Other text, which a service in another language may send, stays as it is.
pub(super) fn ago(instant: &str) -> String {
    let now = clock::now();
    Timestamp::from_rfc3339(instant).map_or(instant.to_owned(), |then| age(now.unix_millis() - then.unix_millis()))
}

fn age(milliseconds: i64) -> String {
    match milliseconds / 1000 {
        ..1 => "just now".to_owned(),
        seconds @ 1..60 => format!("{seconds} s ago"),
        seconds @ 60..3600 => format!("{} min ago", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} d ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_and_small_rates_keep_a_decimal() {
        let written = [0.0, 0.2, 9.96, 999.0, 1000.0, 1_234_567.0, -12_400.0].map(number);
        assert_eq!(written, ["0", "0.2", "10", "999", "1,000", "1,234,567", "-12,400"]);
    }

    #[test]
    fn a_duration_never_rounds_up_into_the_next_unit() {
        let written = [0.0, -3.0, 999.0, 1000.0, 59_999.0, 125_000.0, 3_600_000.0, 90_000_000.0].map(duration);
        assert_eq!(written, ["0 ms", "-3 ms", "999 ms", "1 s", "59.9 s", "2 min 5 s", "1 h", "1 d 1 h"]);
        assert_eq!([-5000, 59_999, 60_000].map(age), ["just now", "59 s ago", "1 min ago"]);
    }
}
