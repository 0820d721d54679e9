//! Bearer token authentication for routes (RFC 6750).

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use sha2::{Digest, Sha256};

use super::problem::{Problem, ProblemType};
use crate::base::config::ConfigError;

/// Shorter tokens could be guessed.
const TOKEN_LENGTH_MIN: usize = 16;

/// The tokens that [guarded](Self::guard) routes accept in `Authorization: Bearer`.
#[derive(Debug, Clone)]
pub struct BearerToken {
    pub(super) variable: &'static str,
    /// Digests, so that neither logs nor comparison timing leak a token. `None` if the variable is not set.
    digests: Option<Arc<[[u8; 32]]>>,
    pub(super) is_optional: bool,
}

impl BearerToken {
    /// Reads the tokens from an environment variable; see [`new`](Self::new).
    #[must_use]
    pub fn from_environment(variable: &'static str) -> Self {
        Self::new(variable, std::env::var_os(variable).map(|value| value.to_string_lossy().into_owned()).as_deref())
    }

    /// Parses the value of `variable`: one token, or several separated by commas during a rotation. Without a valid value,
    /// every request is refused, and [`check`](Self::check) reports why.
    #[must_use]
    pub fn new(variable: &'static str, value: Option<&str>) -> Self {
        let digests = value.map(|value| {
            // A Secret that is made from a file has the file's line end, and perhaps its byte order mark.
            let tokens = value.trim_start_matches('\u{feff}').split(',').map(str::trim);
            let is_usable =
                |token: &str| token.len() >= TOKEN_LENGTH_MIN && token.bytes().all(|byte| byte.is_ascii_graphic());
            tokens.map(|token| is_usable(token).then(|| digest(token))).collect::<Option<_>>().unwrap_or_default()
        });
        Self { variable, digests, is_optional: false }
    }

    /// Allows every request if the variable is not set, as in a demo.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Validates the configured value. Call it at start-up.
    ///
    /// # Errors
    /// When the variable is not a valid token, or is missing and not [optional](Self::optional).
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.digests.as_ref().map_or(self.is_optional, |digests| !digests.is_empty()) {
            return Ok(());
        }
        let problem =
            format!("expected tokens of at least {TOKEN_LENGTH_MIN} visible ASCII characters, separated by commas");
        Err(ConfigError { variable: self.variable.to_owned(), value: None, problem })
    }

    /// Makes the methods already added to `route` respond with 401, before reading the request, unless it has a valid token.
    pub fn guard<S: Clone + Send + Sync + 'static>(&self, route: MethodRouter<S>) -> MethodRouter<S> {
        route.route_layer(from_fn_with_state(self.clone(), admit))
    }

    fn admits(&self, headers: &HeaderMap) -> bool {
        let Some(digests) = &self.digests else { return self.is_optional };
        let shown = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        shown.is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("bearer") && digests.contains(&digest(token.trim()))
        })
    }
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

async fn admit(State(token): State<BearerToken>, request: Request, next: Next) -> Response {
    if token.admits(request.headers()) || request.extensions().get::<super::Rerun>().is_some() {
        return next.run(request).await;
    }
    let detail = format!("this operation takes the token of {} in `Authorization: Bearer`", token.variable);
    Problem::new(StatusCode::UNAUTHORIZED, ProblemType::Unauthorized, detail).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef";
    const NEW: &str = "fedcba9876543210";

    fn admits(configured: Option<&str>, shown: &str) -> bool {
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, shown.parse().unwrap())]);
        BearerToken::new("TOKEN", configured).admits(&headers)
    }

    #[test]
    fn each_configured_token_is_taken_and_nothing_else() {
        let both = format!("\u{feff}{NEW}, {OLD}\r\n");
        for shown in [format!("Bearer {OLD}"), format!("bearer  {NEW}")] {
            assert!(admits(Some(&both), &shown), "{shown}");
        }
        for shown in [OLD.to_owned(), format!("Basic {OLD}"), format!("Bearer {OLD}0"), "Bearer ".to_owned()] {
            assert!(!admits(Some(&both), &shown), "{shown}");
        }
    }

    #[test]
    fn a_missing_token_setting_rejects_every_request_unless_it_is_optional() {
        let missing = BearerToken::new("TOKEN", None);
        assert_eq!(missing.check().unwrap_err().variable, "TOKEN");
        assert!(!missing.admits(&HeaderMap::new()));
        assert!(!admits(None, &format!("Bearer {OLD}")));

        let optional = missing.optional();
        optional.check().unwrap();
        assert!(optional.admits(&HeaderMap::new()));
        assert!(!BearerToken::new("TOKEN", Some(OLD)).optional().admits(&HeaderMap::new()));
    }

    #[test]
    fn an_invalid_token_setting_rejects_every_request() {
        for value in ["", "short", "0123456789abcdef,", "0123456789 abcdef"] {
            let refused = BearerToken::new("TOKEN", Some(value)).check().unwrap_err();
            assert_eq!((refused.variable.as_str(), refused.value), ("TOKEN", None));
            assert!(!admits(Some(value), &format!("Bearer {value}")), "{value}");
        }
    }
}
