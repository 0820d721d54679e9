//! Tests the pod of a program in another language, with the values that `meshctl sync` wrote for the example.

use charts::{Rendering, Values};
use serde_json::{Value, json};

use super::{helm, refusal};

fn values(set: &[&str]) -> Values {
    let synced =
        Values::new().file("examples/polyglot/helm/values/members.yaml").set("image.tag=0.1.0").release("members");
    set.iter().fold(synced, |values, one| values.set(one))
}

fn members(set: &[&str]) -> Rendering {
    helm().template("service", &values(set)).unwrap()
}

fn variable<'a>(container: &'a Value, name: &str) -> &'a Value {
    container["env"].as_array().unwrap().iter().find(|variable| variable["name"] == name).unwrap_or(&Value::Null)
}

fn image(container: &Value) -> &str {
    container["image"].as_str().unwrap().split(':').next().unwrap()
}

#[test]
fn program_and_sidecar_share_a_pod_and_only_the_sidecar_has_nats_credentials() {
    let rendering = members(&[]);
    let pod = rendering.manifest.of("Deployment")[0].pod();
    for list in [&pod["initContainers"], &pod["containers"]] {
        assert_eq!([image(&list[0]), image(&list[1])], ["sagamesh/sidecar", "polyglot/members"]);
        assert_eq!(list[0]["command"], json!(["/app", "sidecar", "members"]));
        assert_eq!(list[0]["securityContext"], list[1]["securityContext"]);
        assert!(!list[1].to_string().to_lowercase().contains("nats"), "{}", list[1]);
    }
    let sidecar = &pod["containers"][0];
    let program = &pod["containers"][1];
    let declared = include_str!("../../../examples/polyglot/apps/members/subscribers.toml");
    let text = variable(sidecar, "MESH_SUBSCRIBERS_TOML")["value"].as_str().unwrap();
    assert!(text.starts_with(&format!("{declared}\n[schemas]\n")), "{text}");
    assert_eq!(variable(sidecar, "MESH_PROGRAM_URL")["value"], "http://127.0.0.1:3000");
    assert_eq!(variable(sidecar, "SAGAMESH_BUILD")["value"], "0.1.0", "the tag of the program's image");
    assert_eq!(variable(program, "SAGAMESH_BUILD")["value"], "0.1.0");
    assert_eq!(variable(program, "MESH_LISTEN")["value"], "127.0.0.1:3000");
    // A probe cannot name the port of another container.
    let of_sidecar = json!({ "path": "/livez?of=program", "port": sidecar["ports"][0]["containerPort"] });
    assert_eq!(program["livenessProbe"]["httpGet"], of_sidecar);
}

#[test]
fn a_program_is_exposed_only_with_signatures() {
    for (set, secret) in [("sidecar.existingSecret=hook", "hook"), ("replicaCount=2", "members-signing")] {
        let rendering = members(&["sidecar.expose=true", set]);
        let containers = rendering.manifest.of("Deployment")[0].pod()["containers"].as_array().unwrap();
        let signs = |it| variable(it, "MESH_WEBHOOK_SECRET")["valueFrom"]["secretKeyRef"]["name"] == secret;
        assert!(containers.iter().all(signs));
        assert_eq!(variable(&containers[1], "MESH_LISTEN")["value"], "0.0.0.0:3000");
        assert_eq!(rendering.manifest.of("Service")[0].at("/spec/ports/1/targetPort"), "program");
    }
}

#[test]
fn the_program_takes_a_command_probes_a_path_and_further_containers() {
    let own = "command={serve,$(MESH_LISTEN)},probes.readiness.exec.command={check},migrations.mode=hook";
    let further = "extraContainers[0].name=logs,extraInitContainers[0].name=proxy";
    let manifest = members(&[own, further, "sidecar.path=/shop"]).manifest;
    let pods = manifest.the("Deployment", "members");
    let program = pods.container("program");
    let sidecar = pods.container("serve");
    assert_eq!(program["command"], json!(["serve", "$(MESH_LISTEN)"]));
    assert_eq!(manifest.the("Job", "members-start").container("program")["command"], program["command"]);
    assert_eq!(program["readinessProbe"], json!({ "exec": { "command": ["check"] } }));
    assert_eq!(program["livenessProbe"]["httpGet"]["path"], "/livez?of=program");
    assert_eq!(sidecar["command"][0], "/app");
    assert_eq!(sidecar["readinessProbe"]["httpGet"]["path"], "/readyz");
    assert_eq!(variable(sidecar, "MESH_PROGRAM_URL")["value"], "http://127.0.0.1:3000/shop");
    for workload in manifest.workloads() {
        let names = Vec::from_iter(workload.containers().into_iter().map(|it| it["name"].as_str().unwrap()));
        assert_eq!(names.contains(&"logs"), workload == pods, "it would keep {workload:?} from ending");
        assert!(names[0] == "proxy" || names == ["streams"], "{workload:?} has {names:?}");
    }

    let in_rust = super::service(&[own]).manifest;
    let serve = in_rust.the("Deployment", "shop").container("serve");
    assert_eq!([&serve["command"], &serve["readinessProbe"]], [&program["command"], &program["readinessProbe"]]);
    assert_eq!(in_rust.the("Job", "shop-migrate").container("migrate")["command"], program["command"]);
}

/// The Python library's tests run that script with Alembic.
#[test]
fn alembic_runs_through_the_script_that_lets_an_older_build_start() {
    for (given, expected) in [
        ("python,-m,alembic,upgrade,head", "python -c SCRIPT upgrade head"),
        ("/app/.venv/bin/alembic,upgrade,head", "/app/.venv/bin/python3 -c SCRIPT upgrade head"),
        ("uv,run,alembic,upgrade,head", "uv run python3 -c SCRIPT upgrade head"),
        ("migrate,--folder,alembic", "migrate --folder alembic"),
    ] {
        let rendering = members(&[&format!("sidecar.migrate={{{given}}}")]);
        let command = &rendering.manifest.of("Deployment")[0].container("migrate-program")["command"];
        let words = command.as_array().unwrap().iter().map(|word| word.as_str().unwrap());
        let words = words.map(|word| if word.contains("Applied revisions") { "SCRIPT" } else { word });
        assert_eq!(Vec::from_iter(words).join(" "), expected);
    }
}

#[test]
fn the_hook_migrates_the_schema_mesh_before_the_tables_of_the_program() {
    let rendering = members(&["migrations.mode=hook", "provisioning.enabled=false"]);
    let pod = rendering.manifest.of("Job")[0].pod();
    assert_eq!(pod["initContainers"][0]["args"], json!(["migrate"]));
    assert_eq!(pod["containers"][0]["command"], json!(["node", "migrate.ts"]));
    assert_eq!(pod["containers"][0]["volumeMounts"][0]["name"], pod["volumes"][0]["name"]);
}

#[test]
fn a_teams_image_has_its_own_tag_while_ours_follows_the_chart() {
    let rendering = members(&[]);
    let containers = &rendering.manifest.of("Deployment")[0].pod()["containers"];
    assert_eq!(containers[0]["image"], concat!("sagamesh/sidecar:", env!("CARGO_PKG_VERSION")));
    assert_eq!(containers[1]["image"], "polyglot/members:0.1.0");
}

#[test]
fn the_sidecars_image_is_chosen_apart_from_that_of_meshctl() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let filled = |text: &str| text.replace("VERSION", env!("CARGO_PKG_VERSION")).replace("DIGEST", &digest);
    for (set, expected) in [
        ("global.imageRegistry=all.test", "all.test/sagamesh/sidecar:VERSION"),
        ("provisioning.image.registry=mirror.test,provisioning.image.tag=0.3.0", "sagamesh/sidecar:VERSION"),
        ("sidecar.image.registry=mirror.test,sidecar.image.tag=0.3.0", "mirror.test/sagamesh/sidecar:0.3.0"),
        ("provisioning.image.digest=DIGEST,sidecar.image.repository=tools/sidecar", "tools/sidecar:VERSION"),
        ("provisioning.image.tag=0.3.0,sidecar.image.digest=DIGEST", "sagamesh/sidecar@DIGEST"),
    ] {
        let rendering = members(&[&filled(set)]);
        let pod = rendering.manifest.of("Deployment")[0].pod();
        for list in ["initContainers", "containers"] {
            assert_eq!(pod[list][0]["image"], filled(expected), "{set}");
        }
        // The sidecar's program has no `streams`.
        let job = rendering.manifest.of("Job")[0].container("streams");
        assert!(image(job).contains("/meshctl"), "{set}: {job}");
    }
}

#[test]
fn the_program_and_its_migration_get_its_variables_unless_extra_env_replaces_them() {
    let set = ["sidecar.env.PRICE=$5", "sidecar.env.REGION=dev", "extraEnv[0].name=REGION", "extraEnv[0].value=eu"];
    let rendering = members(&set);
    let pod = rendering.manifest.of("Deployment")[0].pod();
    for list in [&pod["initContainers"], &pod["containers"]] {
        // Kubernetes reads `$$` as one `$`.
        assert_eq!([&variable(&list[1], "PRICE")["value"], &variable(&list[1], "REGION")["value"]], ["$$5", "eu"]);
        assert_eq!(variable(&list[0], "PRICE"), &Value::Null);
    }
    assert!(refusal(&["sidecar.env.MESH_LISTEN=x"]).contains("sidecar.env sets MESH_LISTEN"));
}
