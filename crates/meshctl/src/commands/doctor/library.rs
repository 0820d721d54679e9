//! Reports whether a program's library is older than its sidecar, and so lacks the fixes of that release.

use protocol::status::{LibraryVersion, StatusReply, Versions};
use scaffold::library_version::{REMEDY, concern};

use super::{Check, Finding};

/// One check for each different answer among the replicas, and none for a service that is not on a library.
pub(super) fn check(service: &str, replicas: &[StatusReply]) -> Vec<Check> {
    let mut checks = Vec::from_iter(replicas.iter().filter_map(|replica| of_replica(service, replica)));
    checks.sort_by(|a, b| a.detail.cmp(&b.detail));
    checks.dedup();
    checks
}

fn of_replica(service: &str, replica: &StatusReply) -> Option<Check> {
    let name = format!("library of {service}");
    let unknown = |why: &str| Check::skipped(Finding::LibraryUnknown, &name, format!("cannot tell its version: {why}"));
    let Versions { sidecar, library } = replica.versions.as_ref()?;
    let version = match library {
        LibraryVersion::NoLibrary => return None,
        LibraryVersion::NoAnswer => return Some(unknown("the program has not answered its sidecar")),
        LibraryVersion::Unreported => None,
        LibraryVersion::Reported(version) => Some(version.as_str()),
    };
    let Some(concern) = concern(version, sidecar) else {
        return Some(Check::ok(name, format!("{}, with the sidecar {sidecar}", version?)));
    };
    let remedy = format!("{REMEDY} in its project, and deploy a new image");
    Some(Check::warning(Finding::LibraryOutdated, name, concern, remedy))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::doctor::State;

    fn states(replicas: &[Value]) -> Vec<State> {
        let replicas: Vec<StatusReply> = serde_json::from_value(json!(replicas)).unwrap();
        check("mail", &replicas).iter().map(|check| check.state).collect()
    }

    #[test]
    fn an_older_library_gets_a_warning_and_an_unknown_one_is_skipped() {
        let with = |library| json!({ "ready": true, "versions": { "sidecar": "0.10.0", "library": library } });
        let rollout = ["0.9.0", "0.10.0", "0.9.0"].map(|version| with(json!({ "reported": version })));
        assert_eq!(states(&rollout), [State::Ok, State::Warning]);
        assert_eq!(states(&[with(json!("unreported"))]), [State::Warning]);
        assert_eq!(states(&[with(json!("no_answer"))]), [State::Skipped]);
        let in_rust = json!({ "ready": true });
        assert_eq!(states(&[with(json!("no_library")), in_rust]), []);
    }
}
