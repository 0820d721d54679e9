//! Redacts secrets in URLs. This works on the raw text, because a parser that misreads a password takes it for a host or a
//! path, and those are printed.

use clap::error::{ContextKind, ContextValue};

/// Whether a URL may contain a user, a password or a token: before an `@`, or in a query.
pub(crate) fn may_hold_secret(address: &str) -> bool {
    // A JetStream domain is not a secret.
    let lower = address.to_ascii_lowercase().replace("?domain=", "");
    lower.contains(['@', '?', '&', '#']) || lower.contains("%40") || lower.contains("password=")
}

/// An address as it may be printed: without its user, password and query.
pub(crate) fn without_secret(address: &str) -> String {
    if !may_hold_secret(address) {
        return address.to_owned();
    }
    let is_scheme = |scheme: &&str| scheme.bytes().all(|byte| byte.is_ascii_alphabetic());
    let scheme = address.split_once("://").map(|(scheme, _)| scheme).filter(is_scheme);
    let scheme = scheme.map(|scheme| format!("{scheme}://")).unwrap_or_default();
    match address.rsplit_once('@') {
        // After a `?`, the `@` may be in the middle of a token.
        Some((before, place)) if !before.contains(['?', '#', '=']) && !may_hold_secret(place) => {
            format!("{scheme}***@{place}")
        }
        _ => format!("{scheme}***"),
    }
}

/// Redacts a command-line error. clap quotes arguments that it does not understand, such as a URL whose flag was forgotten.
pub(crate) fn usage_without_secret(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
        if let Some(ContextValue::String(given)) = error.get(kind).filter(|given| may_hold_secret(&given.to_string())) {
            error.insert(kind, ContextValue::String(without_secret(given)));
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_redacted_and_the_host_remains() {
        for (address, printed) in [
            ("nats://a:4222", "nats://a:4222"),
            ("nats://a?domain=hub", "nats://a?domain=hub"),
            ("nats://a?domain=hub&token=hunter2", "nats://***"),
            ("nats://:hunter2@a:4222", "nats://***@a:4222"),
            ("nats://kim:/hun@ter2@a", "nats://***@a"),
            ("hunter2@a", "***@a"),
            ("http://a/?token=hun@ter2", "http://***"),
            ("http://kim:x@a/?token=hunter2", "http://***"),
            ("host=a password=hun@ter2", "***"),
        ] {
            assert_eq!(without_secret(address), printed);
        }
    }

    #[test]
    fn a_usage_error_redacts_secrets() {
        let plain = clap::Command::new("orders");
        for command in [plain.clone(), plain.subcommand(clap::Command::new("serve"))] {
            let error = command.try_get_matches_from(["orders", "postgres://kim:hunter2@db/orders"]).unwrap_err();
            let text = usage_without_secret(error).to_string();
            assert!(text.contains("'postgres://***@db/orders'") && !text.contains("hunter2"), "{text}");
        }
    }
}
