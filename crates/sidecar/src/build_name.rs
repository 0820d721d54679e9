//! The build that the sidecar reports for its service in events, heartbeats, dead letters and captures.

use cli_base::outcome::Failure;

/// It lacks the prefix `MESH_`, because a chart may set it for an older sidecar, which refuses unknown variables with that prefix.
pub(crate) const VARIABLE: &str = "SAGAMESH_BUILD";
/// The length of the longest image tag.
const LENGTH_MAX: usize = 128;

/// The program's build, if the variable names it. Otherwise the sidecar knows only its own version, and labels it as such.
pub(crate) fn read(value: Option<String>) -> anyhow::Result<String> {
    let Some(build) = value.filter(|build| !build.is_empty()) else {
        return Ok(concat!("sidecar-", env!("CARGO_PKG_VERSION")).to_owned());
    };
    if build.len() > LENGTH_MAX || !build.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c)) {
        return Err(Failure::usage(format!(
            "{VARIABLE}: {build:?} cannot name a build: use at most {LENGTH_MAX} letters, digits and the characters . _ + -"
        )));
    }
    Ok(build)
}
