//! Errors shared by all layers, and error formatting.

/// Formats an error and its causes on one line. Skips a repeated cause: sqlx errors already end in theirs.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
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

/// Start-up was refused although the configuration is valid: something external must be fixed first.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(pub(crate) String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_printed_once() {
        let error =
            anyhow::Error::from(sqlx::Error::Io(std::io::Error::other("no route"))).context("a migration failed");
        assert_eq!(describe(&*error), "a migration failed: error communicating with database: no route");
    }
}
