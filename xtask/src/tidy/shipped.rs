//! Checks that what users deploy carries neither the example shop nor the tools for development.

use std::collections::BTreeSet;

use super::Finding;
use super::metadata::{Graph, Package};

/// The server installers, and the crate that all commands of `meshctl` are built on.
const NOT_IN_SIDECAR: [&str; 2] = ["testkit", "project"];

/// Only `meshctl`, of all in `crates/`, may name a package of the shop, and `xtask/tests/builds.rs` holds it to its tests.
pub(super) fn check_shop(graph: &Graph) -> Vec<Finding> {
    let is_of_shop = |package: &&Package| folder(package) == "events" || folder(package).starts_with("services/");
    let shop: BTreeSet<String> = graph.members().filter(is_of_shop).map(|package| package.name.clone()).collect();
    let mut findings = Vec::new();
    for package in graph.members().filter(|package| folder(package).starts_with("crates/") && package.name != "meshctl")
    {
        for name in package.declared.intersection(&shop) {
            let problem = format!("`{name}` belongs to the shop: move the code that needs it to services/cli");
            findings.push(Finding::new(&format!("{}/Cargo.toml", folder(package)), 0, problem));
        }
    }
    findings
}

/// `built_in` names the packages that the program `sidecar` is made of.
pub(super) fn check_sidecar(built_in: &BTreeSet<String>) -> Vec<Finding> {
    let finding = |name| {
        let problem = format!(
            "the sidecar must not bring {name} along: see `cargo tree -p sagamesh-sidecar -e normal -i {name}`"
        );
        Finding::new("crates/sidecar/Cargo.toml", 0, problem)
    };
    NOT_IN_SIDECAR.into_iter().filter(|name| built_in.contains(*name)).map(finding).collect()
}

fn folder(package: &Package) -> &str {
    package.folder.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn no_crate_below_meshctl_may_declare_a_package_of_the_shop() {
        let packages = [
            ("events", "events", ""),
            ("orders", "services/orders", "events"),
            ("loyalty", "examples/loyalty", "events"),
            ("meshctl", "crates/meshctl", "client events orders"),
            ("client", "crates/client", "project"),
            ("project", "crates/project", "orders serde"),
            ("streams", "crates/deploy", "events"),
        ];
        let packages = packages.map(|(name, folder, declared)| {
            let folder = Some(folder.to_owned());
            (
                name.to_owned(),
                Package { name: name.to_owned(), folder, declared: names(declared), ..Package::default() },
            )
        });
        let found: Vec<String> = check_shop(&Graph(packages.into())).into_iter().map(|finding| finding.path).collect();
        assert_eq!(found, ["crates/project/Cargo.toml", "crates/deploy/Cargo.toml"]);
    }

    #[test]
    fn testkit_in_the_sidecar_is_found() {
        assert_eq!(check_sidecar(&names("sidecar mesh tokio")), []);
        assert_eq!(check_sidecar(&names("sidecar mesh testkit")).len(), 1);
    }
}
