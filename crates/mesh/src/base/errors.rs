//! Errors shared by all layers, and error formatting.

pub(crate) use protocol::errors::describe;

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
