//! Checks which packages may depend on which, dev-dependencies included.

use super::metadata::Graph;
use super::{Finding, metadata::Package};

/// The workspace packages that each package may use, by its folder. An unlisted package is a finding, so every new package must
/// be added.
pub(super) const MAY_USE: &[(&str, &[&str])] = &[
    ("crates/envelope", &[]),
    ("crates/nats-rules", &[]),
    ("crates/ordering", &[]),
    ("crates/testkit", &[]),
    ("crates/shared-features", &[]),
    ("crates/contracts-derive", &[]),
    ("crates/contracts", &["contracts-derive", "envelope"]),
    ("events", &["contracts", "envelope"]),
    ("crates/replay", &["envelope"]),
    ("crates/control", &["envelope"]),
    ("crates/terminal", &[]),
    ("crates/flows", &["contracts", "control", "envelope", "terminal"]),
    ("crates/observer", &["contracts", "control", "envelope", "flows", "replay"]),
    (
        "crates/mesh",
        &["contracts", "contracts-derive", "control", "envelope", "nats-rules", "ordering", "replay", "testkit"],
    ),
    ("services/orders", &["envelope", "events", "mesh", "testkit"]),
    ("services/payments", &["envelope", "events", "mesh", "testkit"]),
    ("services/inventory", &["envelope", "events", "mesh", "testkit"]),
    ("services/notifications", &["envelope", "events", "mesh", "testkit"]),
    // The dependencies that a team in another repository would have.
    ("examples/loyalty", &["envelope", "events", "mesh", "testkit"]),
    ("tests/billing", &["contracts", "mesh", "rig", "testkit"]),
    ("examples/marketplace", &["contracts", "mesh", "rig", "testkit"]),
    ("examples/rentals", &["contracts", "mesh", "rig", "testkit"]),
    // The parts of `meshctl`, from the bottom up.
    ("crates/cli-base", &["envelope", "terminal", "testkit"]),
    ("crates/project", &["cli-base", "contracts", "control", "envelope", "nats-rules", "replay", "testkit"]),
    (
        "crates/client",
        &["cli-base", "contracts", "control", "envelope", "flows", "mesh", "nats-rules", "project", "replay"],
    ),
    ("crates/streams", &["cli-base", "client", "contracts", "control", "envelope", "flows", "nats-rules", "project"]),
    // `testkit` only in tests.
    ("crates/sidecar", &["cli-base", "contracts", "control", "envelope", "mesh", "replay", "testkit"]),
    (
        "crates/authoring",
        &[
            "charts",
            "cli-base",
            "client",
            "contracts",
            "envelope",
            "flows",
            "nats-rules",
            "project",
            "sidecar",
            "testkit",
        ],
    ),
    (
        "crates/sandbox",
        &[
            "cli-base",
            "client",
            "contracts",
            "control",
            "envelope",
            "flows",
            "mesh",
            "project",
            "replay",
            "sidecar",
            "streams",
            "testkit",
        ],
    ),
    (
        "crates/explore",
        &[
            "cli-base",
            "client",
            "contracts",
            "envelope",
            "flows",
            "mesh",
            "nats-rules",
            "project",
            "replay",
            "sandbox",
            "testkit",
        ],
    ),
    // `charts` and `rig` only in tests, and the shop only there or with the feature `shop`.
    (
        "crates/meshctl",
        &[
            "acceptance",
            "authoring",
            "charts",
            "cli-base",
            "client",
            "contracts",
            "control",
            "envelope",
            "events",
            "explore",
            "flows",
            "inventory",
            "mesh",
            "nats-rules",
            "notifications",
            "observer",
            "orders",
            "payments",
            "project",
            "replay",
            "rig",
            "sandbox",
            "sidecar",
            "streams",
            "terminal",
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
            "mesh",
            "meshctl",
            "notifications",
            "orders",
            "payments",
            "project",
            "rig",
            "sandbox",
            "sidecar",
            "testkit",
        ],
    ),
    // The names in the charts are compared with the documents, which are compared with the code elsewhere.
    ("helm/tests", &["testkit"]),
    ("tests/rig", &["client", "envelope", "project", "sandbox", "testkit"]),
    ("tests/chaos", &["acceptance", "testkit"]),
    // The benchmark program also serves as `meshctl` and as the sidecar.
    ("bench", &["envelope", "mesh", "meshctl", "project", "sandbox", "sidecar", "testkit"]),
    ("bench/lean", &["contracts", "mesh"]),
    // `mesh` and `meshctl` only in its tests, which compare their definitions with the documents.
    ("xtask", &["mesh", "meshctl", "testkit"]),
];

/// Any package may depend on this one: it has no code, so it couples nothing.
const NO_ARROW: &str = "shared-features";

/// Packages meant for any user, which must not pull in an async runtime, a database driver or a broker client.
pub(super) const LIGHT: [&str; 5] =
    ["crates/contracts", "crates/control", "crates/envelope", "crates/replay", "events"];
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
