//! Checks which packages may depend on which, dev-dependencies included.

use super::metadata::Graph;
use super::{Finding, metadata::Package};

/// The workspace packages that each package may use, by its folder. An unlisted package is a finding, so every new package must
/// be added.
pub(super) const MAY_USE: &[(&str, &[&str])] = &[
    ("crates/envelope", &[]),
    ("crates/ordering", &[]),
    ("crates/testkit", &[]),
    ("crates/shared-features", &[]),
    ("crates/macros", &[]),
    ("crates/contracts", &["envelope", "macros"]),
    ("events", &["contracts", "envelope"]),
    ("crates/capture", &["envelope"]),
    ("crates/protocol", &["envelope"]),
    ("crates/flows", &["cli-base", "contracts", "envelope", "protocol"]),
    ("crates/observer", &["capture", "contracts", "envelope", "flows", "protocol"]),
    ("crates/mesh", &["capture", "contracts", "envelope", "macros", "ordering", "protocol", "testkit"]),
    ("services/orders", &["envelope", "events", "sagamesh", "testkit"]),
    ("services/payments", &["envelope", "events", "sagamesh", "testkit"]),
    ("services/inventory", &["envelope", "events", "sagamesh", "testkit"]),
    ("services/notifications", &["envelope", "events", "sagamesh", "testkit"]),
    // `deploy` only in tests.
    ("services/cli", &["cli-base", "client", "deploy", "envelope", "flows", "project", "testkit"]),
    // The dependencies that a team in another repository would have.
    ("examples/loyalty", &["envelope", "events", "sagamesh", "testkit"]),
    ("tests/billing", &["contracts", "rig", "sagamesh", "testkit"]),
    ("examples/marketplace", &["contracts", "rig", "sagamesh", "testkit"]),
    ("examples/rentals", &["contracts", "rig", "sagamesh", "testkit"]),
    // The parts of `meshctl`, from the bottom up.
    ("crates/cli-base", &["envelope", "testkit"]),
    ("crates/project", &["capture", "cli-base", "contracts", "envelope", "protocol", "testkit"]),
    ("crates/client", &["capture", "cli-base", "contracts", "envelope", "flows", "project", "protocol", "sagamesh"]),
    ("crates/deploy", &["cli-base", "client", "contracts", "envelope", "flows", "project", "protocol"]),
    // `testkit` only in tests.
    ("crates/sidecar", &["capture", "cli-base", "contracts", "envelope", "protocol", "sagamesh", "testkit"]),
    (
        "crates/scaffold",
        &[
            "charts",
            "cli-base",
            "client",
            "contracts",
            "envelope",
            "flows",
            "project",
            "protocol",
            "sidecar",
            "testkit",
        ],
    ),
    (
        "crates/sandbox",
        &[
            "capture",
            "cli-base",
            "client",
            "contracts",
            "deploy",
            "envelope",
            "flows",
            "project",
            "protocol",
            "sagamesh",
            "sidecar",
            "testkit",
        ],
    ),
    (
        "crates/explore",
        &[
            "capture",
            "cli-base",
            "client",
            "contracts",
            "envelope",
            "flows",
            "project",
            "protocol",
            "sagamesh",
            "sandbox",
            "testkit",
        ],
    ),
    // `acceptance`, `charts`, `rig` and the shop only in tests.
    (
        "crates/meshctl",
        &[
            "acceptance",
            "capture",
            "charts",
            "cli-base",
            "client",
            "contracts",
            "deploy",
            "envelope",
            "events",
            "explore",
            "flows",
            "observer",
            "orders",
            "project",
            "protocol",
            "rig",
            "sagamesh",
            "sandbox",
            "scaffold",
            "sidecar",
            "testkit",
        ],
    ),
    // The services and their libraries only to build the programs under test; `meshctl` only to act as an operator in tests.
    (
        "tests",
        &[
            "client",
            "contracts",
            "envelope",
            "events",
            "inventory",
            "loyalty",
            "meshctl",
            "notifications",
            "orders",
            "payments",
            "project",
            "rig",
            "sagamesh",
            "sandbox",
            "shop",
            "sidecar",
            "testkit",
        ],
    ),
    // The names in the charts are compared with the documents, which are compared with the code elsewhere.
    ("helm/tests", &["testkit"]),
    ("tests/rig", &["client", "envelope", "project", "sandbox", "testkit"]),
    ("tests/chaos", &["acceptance", "testkit"]),
    // The benchmark program also serves as `meshctl` and as the sidecar.
    ("bench", &["envelope", "meshctl", "project", "sagamesh", "sandbox", "sidecar", "testkit"]),
    ("bench/lean", &["contracts", "sagamesh"]),
    // `mesh` and `meshctl` only in its tests, which compare their definitions with the documents.
    ("xtask", &["meshctl", "project", "sagamesh", "testkit"]),
];

/// Any package may depend on this one: it has no code, so it couples nothing.
const NO_ARROW: &str = "shared-features";

/// Packages meant for any user, which must not pull in an async runtime, a database driver or a broker client.
pub(super) const LIGHT: [&str; 5] =
    ["crates/contracts", "crates/protocol", "crates/envelope", "crates/capture", "events"];
const HEAVY: [&str; 4] = ["tokio", "sqlx", "sqlx-core", "async-nats"];

/// Features of serde_json that would change JSON parsing and output in the whole workspace.
const JSON_FEATURES: [&str; 2] = ["arbitrary_precision", "preserve_order"];

pub(super) fn check(graph: &Graph) -> Vec<Finding> {
    let mut findings: Vec<Finding> = graph.members().flat_map(|package| check_member(graph, package)).collect();
    for package in graph.0.values().filter(|package| package.name == "serde_json") {
        for feature in JSON_FEATURES.iter().filter(|feature| package.features.contains(**feature)) {
            let problem = format!(
                "something enables `{feature}` of serde_json: find it with `cargo tree -e features -i serde_json`"
            );
            findings.push(Finding::new("Cargo.toml", 0, problem));
        }
    }
    findings
}

fn check_member(graph: &Graph, package: &Package) -> Vec<Finding> {
    let folder = package.folder.as_deref().unwrap_or_default();
    let manifest = format!("{folder}/Cargo.toml");
    let Some((_, allowed)) = MAY_USE.iter().find(|(known, _)| *known == folder) else {
        return vec![Finding::new(
            &manifest,
            0,
            "list this package's allowed dependencies in xtask/src/tidy/arrows.rs",
        )];
    };
    // A package may depend on itself, to enable a feature in its tests.
    let ours = graph.direct(package).filter(|used| used.folder.is_some() && used.name != package.name);
    let mut findings: Vec<Finding> = ours
        .filter(|used| !allowed.contains(&used.name.as_str()) && used.name != NO_ARROW)
        .map(|used| Finding::new(&manifest, 0, format!("{} must not depend on {}", package.name, used.name)))
        .collect();
    if LIGHT.contains(&folder) {
        let all = graph.all_names(package);
        let heavy = HEAVY.iter().filter(|name| all.contains(*name));
        findings.extend(heavy.map(|name| {
            Finding::new(&manifest, 0, format!("{} must not bring {name} along, not even for its tests", package.name))
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::metadata::Kind;
    use super::*;

    /// Name, folder (`None` for a third-party package) and dependencies.
    type Sketch<'a> = (&'a str, Option<&'a str>, &'a [(Kind, &'a str)]);

    fn graph(packages: &[Sketch<'_>]) -> Graph {
        let package = |(name, folder, uses): &Sketch<'_>| {
            let dependencies = uses.iter().map(|(kind, id)| (*kind, (*id).to_owned())).collect();
            let folder = folder.map(str::to_owned);
            ((*name).to_owned(), Package { name: (*name).to_owned(), folder, dependencies, ..Package::default() })
        };
        Graph(packages.iter().map(package).collect())
    }

    fn problems(graph: &Graph) -> Vec<String> {
        check(graph).into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn a_forbidden_dependency_is_found_even_in_tests() {
        let events = ("events", Some("events"), &[] as &[_]);
        let allowed = ("orders", Some("services/orders"), &[(Kind::Normal, "events")] as &[_]);
        assert!(problems(&graph(&[events, allowed])).is_empty());
        let mesh = ("mesh", Some("crates/mesh"), &[(Kind::Dev, "events")] as &[_]);
        assert_eq!(problems(&graph(&[events, mesh])), ["mesh must not depend on events"]);
        let other = ("payments", Some("services/payments"), &[(Kind::Dev, "orders")] as &[_]);
        assert_eq!(problems(&graph(&[events, allowed, other])), ["payments must not depend on orders"]);
    }

    #[test]
    fn a_transitive_dependency_on_a_runtime_is_found() {
        let packages = |kind| {
            graph(&[
                ("envelope", Some("crates/envelope"), &[(kind, "middle")]),
                ("middle", None, &[(Kind::Normal, "tokio")]),
                ("tokio", None, &[]),
            ])
        };
        for kind in [Kind::Normal, Kind::Build, Kind::Dev] {
            assert_eq!(problems(&packages(kind)).len(), 1, "{kind:?}");
        }
        let not_built = graph(&[
            ("envelope", Some("crates/envelope"), &[(Kind::Normal, "middle")]),
            ("middle", None, &[(Kind::Dev, "tokio")]),
            ("tokio", None, &[]),
        ]);
        assert!(problems(&not_built).is_empty());
    }

    #[test]
    fn an_unlisted_package_is_found() {
        assert_eq!(problems(&graph(&[("new", Some("crates/new"), &[])])).len(), 1);
    }

    #[test]
    fn a_forbidden_serde_json_feature_is_found() {
        let mut packages = graph(&[("serde_json", None, &[])]);
        assert!(problems(&packages).is_empty());
        let package = packages.0.get_mut("serde_json").unwrap();
        package.features.insert("arbitrary_precision".to_owned());
        assert_eq!(problems(&packages).len(), 1);
    }
}
