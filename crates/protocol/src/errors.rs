//! Errors as replies, dead letters and logs word them.

/// Formats an error and its causes on one line. Skips a repeated cause: sqlx errors already end in theirs.
#[must_use]
pub fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let suffix = format!(": {cause}");
        if !text.ends_with(&suffix) {
            text.push_str(&suffix);
        }
        source = cause.source();
    }
    text
}
