//! Compares the version of a library with its sidecar's, for `sync` and `doctor`.

use semver::Version;

/// The version of this program, and of the libraries and the sidecar that are released with it.
pub(crate) const CURRENT: &str = env!("CARGO_PKG_VERSION");

/// The remedy for a [`concern`].
pub const REMEDY: &str = "run `meshctl upgrade`";

/// Says that a library is older than its sidecar, or why that cannot be told. `None` if it is not older.
pub fn concern(library: Option<&str>, sidecar: &str) -> Option<String> {
    let Some(library) = library else {
        return Some(format!("it reports no version, so it may be older than its sidecar {sidecar}"));
    };
    match (Version::parse(library), Version::parse(sidecar)) {
        (Ok(library), Ok(sidecar)) => {
            (library < sidecar).then(|| format!("{library} is older than its sidecar {sidecar}"))
        }
        _ => Some(format!("cannot tell whether {library:?} is older than its sidecar {sidecar}")),
    }
}
