//! Tells which code has run a flow. Most names of builds are constant, so only a digest of the sources in such a name counts.

use std::collections::BTreeSet;

use crate::{Flow, Header};

/// Holds the digest of a service's sources. It lacks the prefix `MESH_`, because older releases refuse such unknown variables.
pub const DIGEST_VARIABLE: &str = "SAGAMESH_DIGEST";
/// The hexadecimal digits of a digest.
pub const DIGEST_LENGTH: usize = 12;
/// Precedes the digest at the end of a build's name.
const LABEL: &str = "src.";

/// The name of a build with this digest. Text that is no digest is left out, as it would get into every event's headers.
pub fn with_digest(build: &str, digest: &str) -> String {
    let named = format!("{build}+{LABEL}{digest}");
    if digest_in(build).is_none() && digest_in(&named) == Some(digest) { named } else { build.to_owned() }
}

/// The digest at the end of a build's name, as in `1.4.0+src.0123456789ab`, or in the image tag `1.4.0-src.0123456789ab`.
pub fn digest_in(build: &str) -> Option<&str> {
    let (_, digest) = build.rsplit_once(LABEL)?;
    (digest.len() == DIGEST_LENGTH && digest.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digest)
}

/// The builds of a service that gave a flow its expected results. The build that answered the capture may have been deployed
/// later, so it counts only if the flow names no other.
pub fn of_service(flow: &Flow, header: Option<&Header>, service: &str) -> BTreeSet<String> {
    let mut builds = BTreeSet::new();
    // An updated file keeps the lines of the events that have not changed, and with them the names of earlier builds.
    if !header.is_some_and(Header::is_from_replay) {
        let events = flow.events.iter().filter(|event| event.service() == service && !event.is_act_record());
        builds.extend(events.filter_map(|event| Some(event.metadata().emitter.split_once('@')?.1.to_owned())));
        builds.extend(flow.notes().failures.into_iter().filter(|it| it.service == service).filter_map(|it| it.build));
    }
    if builds.is_empty() {
        builds.extend(header.and_then(|header| header.builds.get(service)).cloned());
    }
    builds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_gets_one_digest_and_no_other_text() {
        let named = with_digest("1.4.0", "0123456789ab");
        assert_eq!((named.as_str(), digest_in(&named)), ("1.4.0+src.0123456789ab", Some("0123456789ab")));
        assert_eq!(with_digest(&named, "ffffffffffff"), named);
        for text in ["", "0123", "0123456789a\n", "\nsrc.0123456789ab"] {
            assert_eq!(with_digest("1.4.0", text), "1.4.0");
        }
    }
}
