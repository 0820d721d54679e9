//! The bearer token for requests that change balances or stock.

use reqwest::RequestBuilder;

/// Adds the token of `<SERVICE>_API_TOKEN`, the variable that the service itself reads, if that is set.
pub(super) fn authorised(request: RequestBuilder, service: &str) -> RequestBuilder {
    match std::env::var(format!("{}_API_TOKEN", service.to_uppercase())) {
        Ok(tokens) => request.bearer_auth(first(&tokens)),
        Err(_) => request,
    }
}

/// A service takes several while one replaces another.
fn first(tokens: &str) -> &str {
    tokens.trim_start_matches('\u{feff}').split(',').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_token_is_sent_without_what_its_file_added() {
        assert_eq!(super::first("\u{feff}new\r\n"), "new");
        assert_eq!(super::first("new, old"), "new");
    }
}
