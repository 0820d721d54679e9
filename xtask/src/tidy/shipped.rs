//! Checks that a crate of events and the sidecar stay small. `deny.toml` says which package may name which, but cannot follow
//! indirect dependencies.

use std::collections::BTreeSet;

use super::Finding;
use super::metadata::built_into;

const RUNTIME: &[&str] = &["tokio", "sqlx", "sqlx-core", "async-nats"];

/// Each package, with those that a build of it must not contain.
const WITHOUT: [(&str, &[&str]); 6] = [
    ("events", RUNTIME),
    ("sagamesh-capture", RUNTIME),
    ("sagamesh-contracts", RUNTIME),
    ("sagamesh-envelope", RUNTIME),
    ("sagamesh-protocol", RUNTIME),
    ("sagamesh-sidecar", &["sagamesh-project", "sagamesh-testkit"]),
];

pub(super) fn check() -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (package, unwanted) in WITHOUT {
        findings.extend(found_in(package, &built_into(package)?, unwanted));
    }
    Ok(findings)
}

fn found_in(package: &str, built_in: &BTreeSet<String>, unwanted: &[&str]) -> Vec<Finding> {
    let finding = |name| {
        let problem =
            format!("{package} must not bring {name} along: see `cargo tree -p {package} -e normal -i {name}`");
        Finding::new("Cargo.toml", 0, problem)
    };
    unwanted.iter().filter(|name| built_in.contains(**name)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_indirect_dependency_is_found() {
        let built_in = built_into("sagamesh-sidecar").unwrap();
        assert_eq!(found_in("sagamesh-sidecar", &built_in, &["sqlx-core", "sagamesh-testkit"]).len(), 1);
    }
}
