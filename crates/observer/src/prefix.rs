//! The path under which a reverse proxy publishes the observer.

use std::str::FromStr;

use axum::http::Uri;

/// A path such as `/observer` that starts every link and redirect. It is empty by default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPrefix(String);

impl FromStr for PathPrefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix('/').unwrap_or(text);
        let path = path.strip_suffix('/').unwrap_or(path);
        if path.is_empty() {
            return Ok(Self::default());
        }
        // These read the same encoded and decoded. An empty first segment would make every link name another host.
        let is_plain = |segment: &str| {
            !["", ".", ".."].contains(&segment)
                && segment.chars().all(|it| it.is_ascii_alphanumeric() || "-._~".contains(it))
        };
        if path.split('/').all(is_plain) {
            Ok(Self(format!("/{path}")))
        } else {
            Err("expected a path like /tools/observer, with letters, digits and -._~ between its slashes".to_owned())
        }
    }
}

impl PathPrefix {
    /// With a leading slash and no trailing one, or empty.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The address without the prefix; `None` when it has none, as after a proxy that strips it.
    pub(crate) fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(self.as_str())?;
        match rest.chars().next() {
            Some('/') => rest.parse().ok(),
            Some('?') | None => format!("/{rest}").parse().ok(),
            Some(_) => None,
        }
    }
}
