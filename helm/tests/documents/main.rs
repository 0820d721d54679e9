//! Checks the charts' documentation: every value has a comment in `values.yaml`, and the pages name only things that exist.

#![expect(clippy::unwrap_used, reason = "a panic in a test helper fails the test")]

mod production;

use std::fs;

use charts::{read, read_install_pages, root};
use sagamesh_testkit::install;
use serde_json::Value;

/// A configurable value, as `values.yaml` documents it.
#[derive(Debug, PartialEq)]
struct Setting {
    path: String,
    meaning: String,
}

/// The keys preceded by a `# --` comment. Keys nested under such a key are covered by its comment.
fn settings(values: &str) -> Result<Vec<Setting>, String> {
    let mut found: Vec<Setting> = Vec::new();
    let mut parents: Vec<(usize, String)> = Vec::new();
    let mut comment: Option<String> = None;
    let mut inside: Option<usize> = None;
    for line in values.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if let Some(words) = text.strip_prefix("# -- ") {
            comment = Some(words.to_owned());
            continue;
        }
        if let Some(words) = text.strip_prefix("# ") {
            if let Some(comment) = &mut comment {
                comment.push(' ');
                comment.push_str(words);
            }
            continue;
        }
        if inside.is_some_and(|parent| text.is_empty() || indent > parent || text.starts_with('-') && indent >= parent)
        {
            continue;
        }
        inside = None;
        let Some((key, rest)) = text.split_once(':') else { continue };
        parents.retain(|(depth, _)| *depth < indent);
        parents.push((indent, key.to_owned()));
        let path = parents.iter().map(|(_, key)| key.as_str()).collect::<Vec<_>>().join(".");
        match comment.take() {
            Some(meaning) => {
                found.push(Setting { path, meaning });
                inside = Some(indent);
            }
            None if rest.trim().is_empty() => {}
            None => return Err(format!("{path} has no comment `# -- ..`")),
        }
    }
    Ok(found)
}

#[test]
fn every_value_has_a_comment_and_the_readme_links_to_them() {
    for chart in ["service", "mesh", "shop"] {
        let values = read(&format!("helm/{chart}/values.yaml")).unwrap();
        let found = settings(&values).unwrap_or_else(|error| panic!("helm/{chart}/values.yaml: {error}"));
        assert!(found.len() > 10, "{chart}: {found:?}");
        assert!(read(&format!("helm/{chart}/README.md")).unwrap().contains("](values.yaml)"), "{chart}");
    }
}

/// The schema has the same keys as `values.yaml`, so that no documented value is refused.
#[test]
fn values_and_schema_have_the_same_keys() {
    for chart in ["service", "mesh"] {
        let values: Value = serde_saphyr::from_str(&read(&format!("helm/{chart}/values.yaml")).unwrap()).unwrap();
        let schema: Value = serde_json::from_str(&read(&format!("helm/{chart}/values.schema.json")).unwrap()).unwrap();
        compare(&values, &schema, &schema, chart);
    }
}

/// Keys that Helm itself adds: the library chart's values, and the switch that a parent chart sets.
const HELM_KEYS: [&str; 2] = ["mesh-common", "enabled"];

fn compare(values: &Value, schema: &Value, root: &Value, path: &str) {
    let schema = match schema["$ref"].as_str().and_then(|reference| reference.strip_prefix("#")) {
        Some(pointer) => root.pointer(pointer).unwrap(),
        None => schema,
    };
    let (Some(properties), Some(values)) = (schema["properties"].as_object(), values.as_object()) else { return };
    if schema["additionalProperties"] != false {
        return;
    }
    for (key, value) in values {
        let known = properties.get(key);
        assert!(known.is_some(), "{path}.{key} is not in the schema");
        compare(value, known.unwrap(), root, &format!("{path}.{key}"));
    }
    let top = !path.contains('.');
    for (key, property) in properties.iter().filter(|(key, _)| !(top && HELM_KEYS.contains(&key.as_str()))) {
        // A constant is nothing to choose, so `values.yaml` does not list it.
        assert!(values.contains_key(key) || property.get("const").is_some(), "{path}.{key} is in the schema only");
    }
}

/// An upgrade needs a section for the version that `helm list` shows; a rollback needs to know what happens to the tables.
#[test]
fn upgrading_covers_this_version_and_every_migration_mode() {
    let page = read("helm/UPGRADING.md").unwrap();
    let chart: Value = serde_saphyr::from_str(&read("helm/service/Chart.yaml").unwrap()).unwrap();
    let version = chart["version"].as_str().unwrap();
    assert!(page.contains(&format!("\n## {version}\n")), "helm/UPGRADING.md has nothing about {version}");
    let schema: Value = serde_json::from_str(&read("helm/service/values.schema.json").unwrap()).unwrap();
    let modes = schema["properties"]["migrations"]["properties"]["mode"]["enum"].as_array().unwrap();
    for mode in modes {
        let row = format!("\n| `{}` | ", mode.as_str().unwrap());
        assert!(page.contains(&row), "helm/UPGRADING.md does not say what a rollback does with {mode}");
    }
}

#[test]
fn documented_minimum_versions_match_the_supported_ones() {
    let pages = read_install_pages().unwrap();
    let chart: Value = serde_saphyr::from_str(&read("helm/service/Chart.yaml").unwrap()).unwrap();
    let kubernetes = chart["kubeVersion"].as_str().unwrap().trim_start_matches(">=").trim_end_matches(".0-0");
    let oldest = [
        format!("Kubernetes {kubernetes} or newer"),
        format!("Server {} or newer", install::NATS_SERVER_OLDEST),
        format!("PostgreSQL {} or newer", install::POSTGRES_OLDEST.major),
    ];
    for words in oldest {
        assert!(pages.contains(&words), "no page about installing says {words:?}");
    }
}

/// The examples that the tests install are the ones that the page shows.
#[test]
fn every_example_is_documented() {
    let page = read("docs/install/own-servers.md").unwrap();
    for entry in fs::read_dir(root().join("helm/examples")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(page.contains(&format!("\n| `{name}` | ")), "docs/install/own-servers.md does not list {name}");
    }
}

#[test]
fn an_uncommented_key_is_found_unless_its_parent_is_commented() {
    let found =
        settings("a:\n  # -- One\n  # and more.\n  b: 1\n# -- Two.\nc:\n  d: 1\n\ne:\n  # -- Three.\n  f: []\n")
            .unwrap();
    let found: Vec<_> = found.iter().map(|setting| (setting.path.as_str(), setting.meaning.as_str())).collect();
    assert_eq!(found, [("a.b", "One and more."), ("c", "Two."), ("e.f", "Three.")]);
    assert_eq!(settings("a: 1\n"), Err("a has no comment `# -- ..`".to_owned()));
}
