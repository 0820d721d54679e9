//! Tests the charts as they are packaged and distributed.

use std::fs;
use std::process::Command;

use charts::{Manifest, Values, read, root};
use serde_json::Value;

use super::{cases, helm, helms, render_once, usual};

const CHARTS: [&str; 4] = ["mesh-common", "mesh", "service", "shop"];

fn chart(name: &str) -> Value {
    serde_saphyr::from_str(&read(&format!("helm/{name}/Chart.yaml")).unwrap()).unwrap()
}

/// A packaged chart is self-contained, because Helm follows the repository's symlinks.
#[test]
fn a_packaged_chart_renders_like_its_folder() {
    for helm in helms() {
        let directory = charts::scratch().unwrap();
        for name in ["mesh", "service", "shop"] {
            let packed = helm.package(&root().join("helm").join(name), directory.path()).unwrap();
            for (_, case, values) in cases().into_iter().filter(|(chart, ..)| *chart == name) {
                let values = usual(values);
                let of_package = helm.template(&packed.display().to_string(), &values).unwrap().manifest;
                assert!(of_package == render_once(helm, name, &values).manifest, "{name}, {case}");
            }
        }
    }
}

/// A dependency that has to be fetched makes a chart unusable offline.
#[test]
fn every_dependency_is_in_the_repository() {
    for name in CHARTS {
        for dependency in chart(name)["dependencies"].as_array().into_iter().flatten() {
            let repository = dependency["repository"].as_str().unwrap();
            assert!(repository.starts_with("file://../"), "{name} depends on {repository}");
        }
    }
}

/// A scratch copy of the charts and their symlink targets, which a test may change.
fn copied() -> tempfile::TempDir {
    let copy = charts::scratch().unwrap();
    let folders = ["helm", "crates/project/nats", "libraries/python/src"];
    let copied =
        Command::new("cp").args(["-R", "--parents"]).args(folders).arg(copy.path()).current_dir(root()).status();
    assert!(copied.unwrap().success());
    copy
}

/// An archive, or a checkout without symlinks, loses the declarations: the Job would create nothing and succeed.
#[test]
fn a_chart_that_has_lost_the_declaration_is_refused() {
    let copy = copied();
    let mesh = copy.path().join("helm/mesh");
    let render_error = |set: &str| {
        let values = Values::of_a_mesh().set(set);
        helm().template(&mesh.display().to_string(), &values).map(drop).unwrap_err()
    };
    fs::remove_file(copy.path().join("crates/project/nats/stream.json")).unwrap();
    let stream = render_error("provisioning.maxAgeDays=30");
    assert!(stream.contains("mesh: files/nats/stream.json is missing"), "{stream}");
    // On a system without symlinks, git writes the link's target into a plain file.
    fs::remove_file(mesh.join("files/nats")).unwrap();
    fs::write(mesh.join("files/nats"), "../../../crates/project/nats").unwrap();
    let link = render_error("provisioning.maxAgeDays=30");
    assert!(link.contains("mesh: files/nats/stream.json is missing"), "{link}");
}

/// `helm dependency update` must yield the same chart.
#[test]
fn updating_the_dependencies_changes_nothing() {
    let copy = copied();
    let values = usual(Values::new().file("helm/examples/values-shop-existing-nats.yaml"));
    for helm in helms() {
        let before: Manifest = render_once(helm, "shop", &values).manifest;
        helm.run(&["dependency", "update", "helm/service"], copy.path()).unwrap();
        helm.run(&["dependency", "update", "helm/mesh"], copy.path()).unwrap();
        helm.run(&["dependency", "update", "helm/shop"], copy.path()).unwrap();
        let shop = copy.path().join("helm/shop");
        let after = helm.template(&shop.display().to_string(), &values).unwrap().manifest;
        assert!(before == after);
    }
}

/// A chart's default image must be the version that the chart was written for.
#[test]
fn charts_programs_and_images_have_one_version() {
    let manifest = read("Cargo.toml").unwrap();
    let version = manifest.lines().find_map(|line| line.strip_prefix("version = \"")).unwrap().trim_end_matches('"');
    for name in CHARTS {
        let chart = chart(name);
        assert_eq!(chart["version"], version, "{name}");
        assert_eq!(chart["appVersion"], version, "{name}");
        for dependency in chart["dependencies"].as_array().into_iter().flatten() {
            assert_eq!(dependency["version"], version, "{name}: {dependency}");
        }
    }
    let page = read("docs/install.md").unwrap();
    let named: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("version=")).collect();
    assert_eq!(named, [version; 2], "docs/install.md sets the version for a release and for a checkout");
    // A team's images have their own versions.
    let ours = super::rendered().filter(|(title, _)| !["shop, trial", "service, subscriber"].contains(&title.as_str()));
    for (title, rendering) in ours {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers().into_iter().filter(|container| container["name"] != "nats") {
                let image = container["image"].as_str().unwrap();
                let tag = if image.contains("sagamesh/") { version } else { "0.1.0" };
                assert!(image.ends_with(&format!(":{tag}")), "{title}: {image}");
            }
        }
    }
}
