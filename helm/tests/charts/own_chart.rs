//! Tests the example of `docs/install/own-chart.md`: the library's templates in a Deployment that is not ours.

use std::process::Command;

use charts::{Object, Values, blocks, read, root};
use serde_json::{Value, json};

use super::hooks::steps;
use super::{helm, helms};

const EXAMPLE: &str = "helm/examples/own-chart";

#[test]
fn the_page_shows_the_example() {
    let files = ["Chart.yaml", "values.yaml", "templates/deployment.yaml", "templates/mesh.yaml"];
    let shown = blocks(&read("docs/install/own-chart.md").unwrap(), "yaml");
    assert_eq!(shown.len(), files.len());
    for (file, block) in files.iter().zip(shown) {
        assert!(read(&format!("{EXAMPLE}/{file}")).unwrap().contains(&block), "{file} does not have:\n{block}");
    }
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().map(|item| item["name"].as_str().unwrap()).collect()
}

#[test]
fn a_teams_deployment_gets_the_sidecar_the_migrations_and_the_jobs() {
    let folder = charts::scratch().unwrap();
    assert!(Command::new("cp").arg("-r").arg(root().join(EXAMPLE)).arg(folder.path()).status().unwrap().success());
    let chart = folder.path().join("own-chart");
    helm().package(&root().join("helm/mesh-common"), &chart.join("charts")).unwrap();
    let chart = chart.to_str().unwrap();
    let unsynced = Values::new().set("image.tag=7").release("trips");
    let values = unsynced.clone().set_file("mesh.synced", "examples/polyglot/helm/values/members.yaml");

    for helm in helms() {
        let manifest = helm.template(chart, &values).unwrap().manifest;
        let deployment = manifest.the("Deployment", "trips");
        assert_eq!(names(&deployment.pod()["initContainers"]), ["migrate", "migrate-program"]);
        let app = deployment.container("app");
        let sidecar = deployment.container("mesh");
        assert_eq!(deployment.container("migrate-program")["image"], app["image"]);
        assert_eq!(sidecar["image"], concat!("registry.example.org/sagamesh/sidecar:", env!("CARGO_PKG_VERSION")));
        assert_eq!(sidecar["command"], json!(["/app", "sidecar", "members"]));
        assert_eq!(names(&sidecar["ports"]), ["mesh"], "the team's Service looks for the port `http`");
        assert_eq!(sidecar["readinessProbe"]["httpGet"]["port"], "mesh");
        assert_eq!(Object::variable(app, "MESH_LISTEN")["value"], "0.0.0.0:3000");
        for shared in ["MESH_DATABASE_URL", "MESH_WEBHOOK_SECRET"] {
            assert!(Object::variable(app, shared).is_object());
            assert_eq!(Object::variable(app, shared), Object::variable(sidecar, shared));
        }
        assert!(!app.to_string().to_lowercase().contains("nats"), "{app}");
        let volumes = &deployment.pod()["volumes"];
        for mount in deployment.containers().into_iter().flat_map(|container| names(&container["volumeMounts"])) {
            assert!(names(volumes).contains(&mount), "{mount}");
        }
        assert_eq!(volumes[0]["secret"]["defaultMode"], 0o444, "the team's pod has no fsGroup");

        assert_eq!(steps(&manifest, "pre-install"), ["apply"]);
        assert_eq!(steps(&manifest, "pre-rollback"), ["apply --if-reachable"]);
        for job in manifest.of("Job") {
            assert_ne!(job.at("/spec/template/metadata/labels/app.kubernetes.io~1instance"), "trips", "{job:?}");
        }
    }

    let unmigrated = helm().template(chart, &values.clone().set("mesh.migrations.mode=disabled")).unwrap();
    assert!(unmigrated.manifest.the("Deployment", "trips").pod()["initContainers"].is_null());
    for (values, problem) in [
        (unsynced, "pass that file with --set-file"),
        (values.clone().set("mesh.sidecar.port=8080"), "sidecar.port equals config.port"),
        (values.set("mesh.sidcar.port=4000"), "mesh.sidcar is no value"),
    ] {
        let refusal = helm().template(chart, &values).map(drop).unwrap_err();
        assert!(refusal.contains(problem), "{refusal}");
    }
}
