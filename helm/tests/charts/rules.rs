//! Tests that alerts and dashboards use valid Prometheus expressions over metrics that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use charts::{Manifest, Object, Values, read, root};
use sagamesh_testkit::install::{self, Tool};
use serde_json::{Value, json};

use super::{RUNTIME, helm, mesh, render_once, service};

const ON: &str = "metrics.prometheusRule.enabled=true";

fn promtool(arguments: &[&str], file: &Path) -> String {
    static FOUND: OnceLock<Tool> = OnceLock::new();
    let program = FOUND.get_or_init(|| RUNTIME.block_on(install::promtool()).unwrap());
    let output = program.command().args(arguments).arg(file).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "promtool {arguments:?}: {report}");
    report
}

/// The rule file that Prometheus gets from a `PrometheusRule`.
fn groups(rule: &Object) -> Value {
    json!({ "groups": rule.at("/spec/groups") })
}

fn both() -> [Value; 2] {
    let mesh = render_once(helm(), "mesh", &super::observer::values(&[ON]));
    let orders = render_once(helm(), "service", &Values::of_a_service().set(ON).release("orders"));
    [groups(orders.manifest.the("PrometheusRule", "orders")), groups(mesh.manifest.of("PrometheusRule")[0])]
}

fn alerts(groups: &Value) -> &[Value] {
    groups["groups"][0]["rules"].as_array().unwrap()
}

/// The metric names that `/metrics` exposes, including histogram suffixes.
fn known() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let observer = read("docs/observer.md").unwrap();
    let of_observer = observer.lines().filter(|line| line.starts_with("| `observer_"));
    for line in read("docs/metrics.md").unwrap().lines().chain(of_observer).filter(|line| line.starts_with("| `")) {
        let mut cells = line.split('|').map(str::trim);
        let name = cells.nth(1).unwrap().trim_matches('`').to_owned();
        if cells.next() == Some("histogram") {
            names.extend(["bucket", "sum", "count"].map(|part| format!("{name}_{part}")));
        } else {
            names.insert(name);
        }
    }
    assert!(names.len() > 30);
    names
}

/// The metric names in an expression: the words that are not functions, keywords, labels, numbers or time units.
fn metrics(expression: &str) -> BTreeSet<String> {
    let mut outside = String::new();
    let mut braces = 0_u32;
    let mut quoted = false;
    for character in expression.chars() {
        match character {
            '"' => quoted = !quoted,
            '{' if !quoted => braces += 1,
            '}' if !quoted => braces -= 1,
            _ if braces == 0 && !quoted => outside.push(character),
            _ => {}
        }
    }
    // Remove the label lists after `by` and `without`.
    while let Some(at) = [" by (", " by(", " without ("].iter().filter_map(|word| outside.find(word)).min() {
        let end = outside[at..].find(')').map_or(outside.len(), |end| at + end + 1);
        outside.replace_range(at..end, "");
    }
    while let Some(at) = outside.find(" (") {
        outside.replace_range(at..=at, "");
    }
    let words = outside.split(|character: char| !(character.is_alphanumeric() || character == '_' || character == '('));
    let words = words.flat_map(|word| word.split_inclusive('('));
    let reserved = ["and", "or", "unless", "offset", "on", "ignoring", "group_left", "bool", "le"];
    words
        .filter(|word| word.contains('_') || word.chars().all(char::is_alphabetic))
        .filter(|word| !word.is_empty() && !word.ends_with('(') && !reserved.contains(word))
        .filter(|word| !["m", "s", "h"].contains(word))
        .map(str::to_owned)
        .collect()
}

#[test]
fn names_of_metrics_are_found_in_an_expression() {
    let found = metrics("sum by (a_b) (rate(x_total{c=\"d_e\"}[5m])) > 0 and max(y_count) == vector(0)");
    assert_eq!(found, ["x_total", "y_count"].map(str::to_owned).into());
}

#[test]
fn prometheus_accepts_every_rule() {
    for groups in both() {
        let directory = charts::scratch().unwrap();
        let file = directory.path().join("rules.json");
        fs::write(&file, groups.to_string()).unwrap();
        promtool(&["check", "rules", "--lint=all", "--lint-fatal"], &file);
        assert!(alerts(&groups).len() >= 3);
    }
}

#[test]
fn every_alert_is_about_metrics_that_exist() {
    let known = known();
    for groups in both() {
        for alert in alerts(&groups) {
            let names = metrics(alert["expr"].as_str().unwrap());
            assert!(!names.is_empty(), "{alert}");
            assert!(names.is_subset(&known), "{}: {:?}", alert["alert"], names.difference(&known));
        }
    }
}

/// The on-call engineer needs instructions for every alert.
#[test]
fn every_alert_has_a_runbook_and_every_runbook_an_alert() {
    let list = read("docs/runbooks/README.md").unwrap();
    let runbooks: BTreeMap<&str, &str> =
        list.split("\n### ").skip(1).filter_map(|text| text.split_once('\n')).collect();
    let mut named = BTreeSet::new();
    for alert in both().iter().flat_map(alerts) {
        let name = alert["alert"].as_str().unwrap();
        let anchor = name.to_lowercase();
        assert_eq!(alert["annotations"]["runbook_url"], format!("docs/runbooks/README.md#{anchor}"));
        let runbook = runbooks.get(name).unwrap_or_else(|| panic!("{name} has no runbook"));
        for part in ["**Lost:** ", "```sh\n"] {
            assert!(runbook.contains(part), "the runbook of {name} has no {part:?}");
        }
        let severity = alert["labels"]["severity"].as_str().unwrap();
        assert!(["critical", "warning"].contains(&severity));
        assert!(list.contains(&format!("| [{name}](#{anchor}) | {severity} | ")), "the list of runbooks lacks {name}");
        assert!(alert["annotations"]["summary"].as_str().unwrap().ends_with('.'));
        named.insert(name.to_owned());
    }
    assert_eq!(Vec::from_iter(runbooks.into_keys()), Vec::from_iter(named));
}

#[test]
fn an_alert_can_be_left_out_and_labelled() {
    let rendering = service(&[
        ON,
        "metrics.prometheusRule.excludeRules={MeshDeadLetters}",
        "metrics.prometheusRule.additionalLabels.team=shop",
    ]);
    let groups = groups(rendering.manifest.the("PrometheusRule", "shop"));
    assert!(
        alerts(&groups).iter().all(|alert| alert["alert"] != "MeshDeadLetters" && alert["labels"]["team"] == "shop")
    );
}

/// Two meshes in one cluster have the same metric names. A mesh may span namespaces, with its chart in a separate one.
#[test]
fn mesh_wide_alerts_select_only_their_namespaces() {
    let selected = |set: &[&str], selector: &str| {
        let groups = groups(mesh(set).manifest.the("PrometheusRule", "shop-mesh"));
        for alert in alerts(&groups) {
            let expression = alert["expr"].as_str().unwrap();
            assert_eq!(expression.matches('{').count(), metrics(expression).len(), "{expression}");
            assert_eq!(expression.matches(selector).count(), metrics(expression).len(), "{expression}");
            assert_eq!(alert["labels"]["namespace"], "default");
        }
    };
    selected(&[ON], "{namespace=~\"default\"}");
    selected(&[ON, "metrics.prometheusRule.servicesIn={shop,loyalty}"], "{namespace=~\"shop|loyalty\"}");
}

/// Kubernetes accepts an all-digit namespace, but not a label value that is a YAML number.
#[test]
fn a_numeric_namespace_stays_a_string() {
    let set = "image.repository=orders,image.tag=1,nats.url=nats://n:4222,database.existingSecret=db,metrics.serviceMonitor.enabled=true";
    let arguments = ["template", "orders", "helm/service", "--namespace", "2024", "--set", set, "--set", ON];
    let manifest = Manifest::parse(&helm().run(&arguments, &root()).unwrap()).unwrap();
    let groups = groups(manifest.the("PrometheusRule", "orders"));
    assert!(alerts(&groups).iter().all(|alert| alert["labels"]["namespace"] == "2024"));
    assert_eq!(manifest.the("ServiceMonitor", "orders").at("/spec/namespaceSelector/matchNames/0"), "2024");
}

/// The input series and expected alerts are in `rules/`, in promtool's test format.
#[test]
fn alerts_fire_when_they_should_and_not_before() {
    let [orders, mesh] = both();
    let directory = charts::scratch().unwrap();
    fs::write(directory.path().join("service.json"), orders.to_string()).unwrap();
    fs::write(directory.path().join("mesh.json"), mesh.to_string()).unwrap();
    let mut tested = BTreeSet::new();
    for name in ["service", "mesh", "observer"] {
        let text = read(&format!("helm/tests/charts/rules/{name}.yaml")).unwrap();
        let file = directory.path().join(format!("{name}-test.yaml"));
        fs::write(&file, &text).unwrap();
        promtool(&["test", "rules"], &file);
        let test: Value = serde_saphyr::from_str(&text).unwrap();
        for case in
            test["tests"].as_array().unwrap().iter().flat_map(|test| test["alert_rule_test"].as_array().unwrap())
        {
            if case["exp_alerts"].as_array().is_some_and(|alerts| !alerts.is_empty()) {
                tested.insert(case["alertname"].as_str().unwrap().to_owned());
            }
        }
    }
    let all: BTreeSet<String> = both()
        .iter()
        .flat_map(|groups| alerts(groups).to_vec())
        .map(|alert| alert["alert"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(tested, all, "every alert has a test in which it fires");
}

#[test]
fn every_dashboard_asks_for_metrics_that_exist() {
    let known = known();
    let folder = root().join("helm/mesh/files/dashboards");
    let mut rules = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let dashboard: Value = serde_json::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        assert!(dashboard["uid"].is_string() && dashboard["title"].is_string() && dashboard["schemaVersion"].is_u64());
        for panel in dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row") {
            assert!(panel["description"].as_str().is_some_and(|text| text.ends_with('.')), "{}", panel["title"]);
            for target in panel["targets"].as_array().unwrap() {
                let expression =
                    target["expr"].as_str().unwrap().replace("$__rate_interval", "5m").replace("$__range", "1h");
                let names = metrics(&expression);
                assert!(!names.is_empty() && names.is_subset(&known), "{}: {expression}", path.display());
                rules.push(json!({ "record": format!("panel:{}", rules.len()), "expr": expression }));
            }
        }
    }
    assert!(rules.len() > 15, "{}", rules.len());
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("panels.json");
    fs::write(&file, json!({ "groups": [{ "name": "panels", "rules": rules }] }).to_string()).unwrap();
    promtool(&["check", "rules", "--lint=none"], &file);
}

/// With a separate relay, a service is two Prometheus jobs whose pods all report the same database rows.
#[test]
fn the_mesh_dashboard_counts_each_services_rows_once() {
    let dashboard: Value = serde_json::from_str(&read("helm/mesh/files/dashboards/mesh.json").unwrap()).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let expressions = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let expressions = expressions.map(|target| target["expr"].as_str().unwrap().replace("$namespace", "shop"));
    let reported = ["outbox_pending_count", "dead_letter_count"];
    let pods = [("orders", "a"), ("orders", "b"), ("orders-relay", "c"), ("payments", "d")];
    let series = reported.iter().flat_map(|metric| pods.map(|(job, pod)| (metric, job, pod)));
    let series = series.map(|(metric, job, pod)| {
        json!({ "series": format!("{metric}{{namespace=\"shop\",job=\"{job}\",pod=\"{pod}\"}}"), "values": "5" })
    });
    let counted = expressions.filter(|expression| reported.iter().any(|metric| expression.contains(metric)));
    // Five for each of the two services, whether the panel sums them or draws a line for each.
    let counted: Vec<Value> = counted
        .map(|expression| {
            let sample = json!({ "labels": "{}", "value": 10 });
            json!({ "expr": format!("sum({expression})"), "eval_time": "0m", "exp_samples": [sample] })
        })
        .collect();
    assert_eq!(counted.len(), 4, "{counted:?}");
    let test = json!({ "input_series": series.collect::<Vec<_>>(), "promql_expr_test": counted });
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("panels-test.json");
    fs::write(&file, json!({ "tests": [test] }).to_string()).unwrap();
    promtool(&["test", "rules"], &file);
}

/// Grafana legends use double braces, which Helm must not expand.
#[test]
fn dashboards_are_rendered_unchanged() {
    let set = Values::of_a_mesh().set("dashboards.enabled=true").set("dashboards.labels.folder=mesh");
    let rendering = helm().template("mesh", &set).unwrap();
    let maps: Vec<&Object> =
        rendering.manifest.of("ConfigMap").into_iter().filter(|map| map.name().contains("dashboard")).collect();
    assert!(!maps.is_empty());
    for map in maps {
        assert_eq!(map.at("/metadata/labels/grafana_dashboard"), "1");
        assert_eq!(map.at("/metadata/labels/folder"), "mesh");
        for (file, text) in map.at("/data").as_object().unwrap() {
            assert_eq!(
                text.as_str().unwrap().trim(),
                read(&format!("helm/mesh/files/dashboards/{file}")).unwrap().trim()
            );
        }
    }
}
