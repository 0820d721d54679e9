//! Formats durations for display.

/// Milliseconds in the unit that a person would choose.
pub fn duration(millis: i64) -> String {
    match millis.unsigned_abs() {
        0..10_000 => format!("{millis} ms"),
        10_000..120_000 => format!("{}.{} s", millis / 1_000, millis.unsigned_abs() % 1_000 / 100),
        120_000..7_200_000 => format!("{} min {} s", millis / 60_000, millis.unsigned_abs() % 60_000 / 1_000),
        _ => format!("{} h {} min", millis / 3_600_000, millis.unsigned_abs() % 3_600_000 / 60_000),
    }
}

/// Seconds in the unit that a person would choose.
pub fn seconds(seconds: f64) -> String {
    // Ages are far below 2^53 milliseconds, where a float counts exactly.
    duration((seconds * 1_000.0).round() as i64)
}
