//! The bearer token for requests that change balances or stock.

use reqwest::RequestBuilder;

/// Adds the token of `<SERVICE>_API_TOKEN`, the variable that the service itself reads, if that is set.
pub(super) fn authorised(request: RequestBuilder, service: &str) -> RequestBuilder {
    match std::env::var(format!("{}_API_TOKEN", service.to_uppercase())) {
        Ok(tokens) => request.bearer_auth(first(&tokens)),
        Err(_) => request,
    }
}

/// The first token of a comma-separated list. A service accepts several during a rotation.
fn first(tokens: &str) -> &str {
    tokens.trim_start_matches('\u{feff}').split(',').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_token_is_used_without_byte_order_mark_or_newline() {
        assert_eq!(super::first("\u{feff}new\r\n"), "new");
        assert_eq!(super::first("new, old"), "new");
    }
}
