//! Lints, renders and validates the charts with both Helm versions, for every supported Kubernetes version.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;

use charts::Manifest;
use sagamesh_testkit::install;
use serde_json::{Value, json};

use super::{KUBERNETES, RUNTIME, cases, helm, helms, render_once, usual};

/// The validator, pinned with all its dependencies so that nothing else is installed.
const KUBERNETES_VALIDATE: &str = "\
kubernetes-validate==1.37.0
PyYAML==6.0.4
jsonschema==4.26.0
jsonschema-specifications==2025.9.1
referencing==0.37.0
rpds-py==2026.9.1
attrs==26.1.0
packaging==26.4
importlib-resources==7.1.0
typing-extensions==4.16.0
";

/// Models of the custom resources, generated from their operators' CRDs, pinned with their dependencies.
const OPERATORS: &str = "\
cloudcoil-models-keda==2.16.1.0
cloudcoil-models-prometheus-operator==0.80.1.0
cloudcoil==0.6.0
pydantic==2.14.4
pydantic-core==2.50.5
annotated-types==0.8.0
typing-extensions==4.16.0
typing-inspection==0.4.5
PyYAML==6.0.5
httpx==0.29.0
httpcore==1.0.9
h11==0.16.0
anyio==4.16.0
idna==3.22
certifi==2026.10.19.post1
";

/// The kinds that need a CRD.
const CUSTOM: [&str; 6] =
    ["ServiceMonitor", "PrometheusRule", "ScaledObject", "TriggerAuthentication", "Stream", "Consumer"];

#[test]
fn both_helms_find_nothing_to_lint() {
    for (chart, name, values) in cases() {
        for helm in helms() {
            helm.lint(chart, &values).unwrap_or_else(|error| panic!("{chart}, {name}: {error}"));
        }
    }
}

#[test]
fn both_helms_render_the_same_objects() {
    for (chart, name, values) in cases().into_iter().chain(super::installed_cases()) {
        let values = usual(values);
        let [current, older] = helms().map(|helm| render_once(helm, chart, &values).manifest);
        let sorted = |manifest: &Manifest| {
            let mut objects: Vec<String> = manifest.objects().map(|object| object.0.to_string()).collect();
            objects.sort();
            objects
        };
        assert_eq!(sorted(&current), sorted(&older), "{chart}, {name}");
    }
}

/// Randomly generated values would change passwords on every rendering, and the release would never converge.
#[test]
fn rendering_twice_gives_the_same_bytes() {
    for (chart, name, values) in cases() {
        let values = usual(values);
        let again = helm().template(chart, &values).unwrap().text;
        assert_eq!(render_once(helm(), chart, &values).text, again, "{chart}, {name}");
    }
}

/// Runs a validator in Python on this input. Returns what it has printed.
fn validate(requirements: &str, script: &str, input: &Value) -> String {
    let packages = RUNTIME.block_on(install::python_packages(requirements)).unwrap();
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("input.json");
    fs::write(&file, input.to_string()).unwrap();
    let mut check = Command::new("python3");
    check.args(["-c", script]).env("PYTHONPATH", &packages).stdin(File::open(&file).unwrap());
    let output = check.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    report.trim().to_owned()
}

#[test]
fn objects_are_valid_for_every_supported_kubernetes() {
    let mut objects: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for version in KUBERNETES {
        let distinct = objects.entry(version).or_default();
        for (chart, _, values) in cases().into_iter().chain(super::installed_cases()) {
            let manifest = render_once(helm(), chart, &values.kubernetes(&format!("{version}.0"))).manifest;
            for object in manifest.objects().filter(|object| !CUSTOM.contains(&object.kind())) {
                if !distinct.contains(&object.0) {
                    distinct.push(object.0.clone());
                }
            }
        }
        // The one object that must be refused, so that a validator which accepts everything is noticed.
        distinct.push(json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "wrong" }, "misspelt": 1 }));
    }
    let report = validate(KUBERNETES_VALIDATE, include_str!("builtin.py"), &json!(objects));
    let is_planted = |line: &str| line.contains("service/wrong") && line.contains("misspelt");
    assert!(report.lines().count() == KUBERNETES.len() && report.lines().all(is_planted), "{report}");
}

#[test]
fn custom_resources_are_valid_for_their_operators() {
    let all = super::rendered().flat_map(|(_, rendering)| rendering.manifest.objects());
    let resources: Vec<Value> =
        all.filter(|object| CUSTOM.contains(&object.kind())).map(|object| object.0.clone()).collect();
    for kind in CUSTOM {
        assert!(resources.iter().any(|resource| resource["kind"] == kind), "no example has a {kind}");
    }
    // Each resource also comes with a mistake, and those must be all that the models find.
    let mut misspelt = resources.clone();
    for resource in &mut misspelt {
        resource["spec"]["misspelt"] = json!(1);
    }
    let report = validate(OPERATORS, include_str!("custom.py"), &json!([&resources[..], &misspelt].concat()));
    let is_planted = |line: &str| line.ends_with("spec.misspelt is not known");
    assert!(report.lines().count() == resources.len() && report.lines().all(is_planted), "{report}");
}

/// A subchart must tolerate the `global` values of its parent.
#[test]
fn a_chart_tolerates_unknown_global_values() {
    for (chart, _, values) in cases() {
        helm().template(chart, &values.set("global.somebody.elses=value")).unwrap();
    }
}

/// Third-party images may disappear, and Helm never upgrades the CRDs in a chart.
#[test]
fn no_third_party_image_or_crd_is_rendered_by_default() {
    for (title, rendering) in
        super::rendered().filter(|(title, _)| !["shop, trial", "shop, own NATS"].contains(&&**title))
    {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                let image = container["image"].as_str().unwrap();
                // The last prefix stands for the user's own registry.
                let ours = ["sagamesh/", "shop/", "registry.example.org/"].iter().any(|from| image.starts_with(from));
                assert!(ours, "{title}: {workload:?} runs {image}");
            }
        }
        assert!(rendering.manifest.of("CustomResourceDefinition").is_empty(), "{title}");
        assert!(rendering.manifest.of("StatefulSet").is_empty(), "{title}");
    }
}

/// The official NATS chart is not available here, so only check that its example values meet the mesh's needs.
#[test]
fn values_for_the_official_nats_chart_are_durable_and_restricted() {
    let text = charts::read("helm/examples/values-nats-official.yaml").unwrap();
    let values: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
    assert_eq!(values.pointer("/config/jetstream/merge/sync_interval").unwrap(), "always");
    assert_eq!(values.pointer("/config/cluster/replicas").unwrap(), 3);
    let server: install::Version = values["container"]["image"]["tag"].as_str().unwrap().parse().unwrap();
    assert!(server >= install::NATS_SERVER_OLDEST, "{server}");
    // Restarting the next server too early leaves the streams without a quorum.
    assert!(values.pointer("/statefulSet/merge/spec/minReadySeconds").unwrap().as_u64() >= Some(10));
    assert!(values.pointer("/container/merge/readinessProbe/initialDelaySeconds").unwrap().as_u64() >= Some(30));
    // The mounted ConfigMap and file name must match those that the chart `mesh` renders.
    let users = "authorization.publicKeys.operator={UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4}";
    let mesh = charts::Values::of_a_mesh().set(users).set("authorization.accounts=separate").release("mesh");
    let mesh = helm().template("mesh", &mesh).unwrap();
    let volume = values.pointer("/podTemplate/patch/0/value").unwrap();
    let mounted = mesh.manifest.the("ConfigMap", volume["configMap"]["name"].as_str().unwrap());
    assert!(mounted.at("/data/users.conf").is_string());
    let mount = values.pointer("/container/patch/0/value").unwrap();
    assert_eq!((&mount["name"], &mount["mountPath"]), (&volume["name"], &json!("/etc/mesh-users")));
    assert_eq!(values.pointer("/config/merge/$include").unwrap(), "../mesh-users/users.conf");
    let for_clients = charts::read("helm/examples/values-nats-official-tls.yaml").unwrap();
    let for_clients: Value = serde_saphyr::from_str(&for_clients).unwrap();
    assert_eq!(for_clients["config"]["nats"]["tls"], json!({ "enabled": true, "secretName": "nats-tls" }));
    let pod = values.pointer("/podTemplate/merge/spec/securityContext").unwrap();
    assert!(pod["runAsNonRoot"] == true && pod["seccompProfile"]["type"] == "RuntimeDefault");
    for container in ["container", "reloader", "promExporter"] {
        assert!(values[container]["merge"]["resources"]["requests"]["memory"].is_string(), "{container}");
        let security = values.pointer(&format!("/{container}/merge/securityContext")).unwrap();
        assert!(security["allowPrivilegeEscalation"] == false && security["capabilities"]["drop"][0] == "ALL");
    }
}
