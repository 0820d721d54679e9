//! Errors that every layer reports, and how an error is printed.

/// An error with its causes on one line, each of them once: the errors of sqlx already end in their cause.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let told = format!(": {cause}");
        if !text.ends_with(&told) {
            text.push_str(&told);
        }
        source = cause.source();
    }
    text
}

/// Why a start was refused that was well configured: something outside must be put right first.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(pub(crate) String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_told_once() {
        let error =
            anyhow::Error::from(sqlx::Error::Io(std::io::Error::other("no route"))).context("a migration failed");
        assert_eq!(describe(&*error), "a migration failed: error communicating with database: no route");
    }
}
