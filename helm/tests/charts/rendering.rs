//! Both Helms, every supported Kubernetes.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::process::Command;

use charts::Manifest;
use serde_json::{Value, json};
use testkit::install;

use super::{KUBERNETES, RUNTIME, cases, helm, helms};

/// With what it needs, so that nothing else is installed.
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

/// Models of the custom resources, made of the definitions that their operators install; with what they need.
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

/// Kinds that no API server has by itself.
const CUSTOM: [&str; 5] = ["ServiceMonitor", "PrometheusRule", "ScaledObject", "Stream", "Consumer"];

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
        let values = values.kubernetes("1.33.0");
        let [current, older] = helms().map(|helm| helm.template(chart, &values).unwrap().manifest);
        let sorted = |manifest: &Manifest| {
            let mut objects: Vec<String> = manifest.objects().map(|object| object.0.to_string()).collect();
            objects.sort();
            objects
        };
        assert_eq!(sorted(&current), sorted(&older), "{chart}, {name}");
    }
}

/// What is drawn anew at each rendering changes passwords and never comes to rest.
#[test]
fn rendering_twice_gives_the_same_bytes() {
    for (chart, name, values) in cases() {
        let [once, again] = [(); 2].map(|()| helm().template(chart, &values).unwrap().text);
        assert_eq!(once, again, "{chart}, {name}");
    }
}

#[test]
fn every_supported_kubernetes_knows_every_member() {
    let packages = RUNTIME.block_on(install::python_packages(KUBERNETES_VALIDATE)).unwrap();
    for version in KUBERNETES {
        let mut documents = String::new();
        for (chart, name, values) in cases() {
            let values = values.kubernetes(&format!("{version}.0"));
            let manifest =
                helm().template(chart, &values).unwrap_or_else(|error| panic!("{chart}, {name}: {error}")).manifest;
            for object in manifest.objects().filter(|object| !CUSTOM.contains(&object.kind())) {
                writeln!(documents, "---\n{:#}", object.0).unwrap();
            }
        }
        let directory = charts::scratch().unwrap();
        let file = directory.path().join("objects.yaml");
        fs::write(&file, documents).unwrap();
        let validate = ["-m", "kubernetes_validate", "--strict", "-k", version];
        let output = Command::new("python3").args(validate).arg(&file).env("PYTHONPATH", &packages).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "Kubernetes {version}: {said}");
    }
}

/// What is wrong with custom resources by the models of their operators; empty when nothing is.
fn wrong(resources: &[Value]) -> String {
    let packages = RUNTIME.block_on(install::python_packages(OPERATORS)).unwrap();
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("resources.json");
    fs::write(&file, json!(resources).to_string()).unwrap();
    let mut check = Command::new("python3");
    check.args(["-c", include_str!("custom.py")]).env("PYTHONPATH", &packages).stdin(File::open(&file).unwrap());
    let output = check.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    let said = said.trim().to_owned();
    assert_eq!(output.status.success(), said.is_empty(), "{said}");
    said
}

#[test]
fn every_operator_knows_every_member_of_its_resources() {
    let all = super::rendered().flat_map(|(_, rendering)| rendering.manifest.objects());
    let mut resources: Vec<Value> =
        all.filter(|object| CUSTOM.contains(&object.kind())).map(|object| object.0.clone()).collect();
    for kind in CUSTOM {
        assert!(resources.iter().any(|resource| resource["kind"] == kind), "no example has a {kind}");
    }
    assert_eq!(wrong(&resources), "");
    for resource in &mut resources {
        resource["spec"]["misspelt"] = json!(1);
    }
    let said = wrong(&resources);
    assert_eq!(said.matches("spec.misspelt is not known").count(), resources.len(), "{said}");
}

/// Charts are put into others, whose `global` they have to bear.
#[test]
fn a_chart_bears_the_globals_of_others() {
    for (chart, _, values) in cases() {
        helm().template(chart, &values.set("global.somebody.elses=value")).unwrap();
    }
}

/// What others host may vanish, and CRDs in a chart are never upgraded.
#[test]
fn nothing_of_others_is_rendered_by_default_and_no_crd_is_shipped() {
    for (title, rendering) in
        super::rendered().filter(|(title, _)| !["shop, trial", "shop, own NATS"].contains(&&**title))
    {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                let image = container["image"].as_str().unwrap();
                // The last one stands for the registry of whoever installs it.
                let ours = ["event-mesh/", "shop/", "registry.example.org/"].iter().any(|from| image.starts_with(from));
                assert!(ours, "{title}: {workload:?} runs {image}");
            }
        }
        assert!(rendering.manifest.of("CustomResourceDefinition").is_empty(), "{title}");
        assert!(rendering.manifest.of("StatefulSet").is_empty(), "{title}");
    }
}

/// The chart is not ours and not here, so its values are held to what a server of the mesh needs.
#[test]
fn the_values_for_the_official_chart_of_nats_keep_what_is_acknowledged() {
    let text = charts::read("helm/examples/values-nats-official.yaml").unwrap();
    let values: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
    assert_eq!(values.pointer("/config/jetstream/merge/sync_interval").unwrap(), "always");
    assert_eq!(values.pointer("/config/cluster/replicas").unwrap(), 3);
    // A server that is followed by the next too early leaves its streams without a majority.
    assert!(values.pointer("/statefulSet/merge/spec/minReadySeconds").unwrap().as_u64() >= Some(10));
    assert!(values.pointer("/container/merge/readinessProbe/initialDelaySeconds").unwrap().as_u64() >= Some(30));
    // The users are in the file and under the name that the chart `mesh` gives them.
    let users = "authorization.publicKeys.orders={UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4}";
    let mesh = charts::Values::new().set("nats.url=nats://nats:4222").set(users).release("mesh");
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
