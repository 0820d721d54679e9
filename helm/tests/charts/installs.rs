//! Tests the installations of `docs/install/`: production with its own NATS, a team's release, and another project's platform.

use charts::{Manifest, Object, Values, read};
use serde_json::{Value, json};

use super::{helm, helms, mesh, rendered};

const KEY: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";

fn case(title: &str) -> &'static Manifest {
    &rendered().find(|(found, _)| found == title).unwrap().1.manifest
}

fn refusal(set: &[&str]) -> String {
    let values = set.iter().fold(Values::new(), |values, value| values.set(value));
    helm().template("mesh", &values).map(drop).unwrap_err()
}

#[test]
fn production_takes_one_values_file_and_no_hand_made_secret() {
    let page = read("docs/install/shop.md").unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with("The shop in production\n")).unwrap();
    let commands = charts::blocks(section, "sh").concat().replace("\\\n", "");
    assert!(!commands.contains("create secret") && commands.matches("--values").count() == 1, "{commands}");
}

#[test]
fn every_client_reads_the_nats_url_and_ca_from_its_own_secret() {
    let shop = case("shop, own NATS");
    let users = [("shop-orders", "orders"), ("shop-notifications", "notifications"), ("shop-mesh-toolbox", "operator")];
    for (name, user) in users {
        let deployment = shop.the("Deployment", name);
        let container = &deployment.pod()["containers"][0];
        let secret = format!("{user}-nats");
        let url = &Object::variable(container, "MESH_NATS_URL")["valueFrom"]["secretKeyRef"];
        assert_eq!(*url, json!({ "name": secret, "key": "url" }));
        assert_eq!(Object::variable(container, "MESH_NATS_CA")["value"], "/etc/mesh/nats/ca.crt");
        let volumes = deployment.pod()["volumes"].as_array().unwrap();
        let volume = volumes.iter().find(|volume| volume["secret"]["secretName"] == secret).unwrap();
        assert_eq!(volume["secret"]["items"][1], json!({ "key": "ca.crt", "path": "ca.crt" }));
    }
    let named = Values::new().set("global.defaultSecrets=true,image.repository=billing,image.tag=1").release("billing");
    let billing = helm().template("service", &named).unwrap().text;
    assert!(billing.contains("name: billing-app\n") && billing.contains("secretName: billing-nats\n"), "{billing}");
}

#[test]
fn the_stream_is_fully_replicated_and_fills_before_the_disks() {
    let shop = case("shop, own NATS");
    let stream = shop.the("ConfigMap", "shop-mesh-nats").at("/data/stream.json").as_str().unwrap();
    let stream: Value = serde_json::from_str(stream).unwrap();
    assert_eq!((&stream["num_replicas"], &stream["max_bytes"]), (&json!(3), &json!(16_u64 << 30)));
    let config = shop.the("ConfigMap", "nats-config").at("/data/nats.conf").as_str().unwrap();
    let store = format!("max_file_store: {}\n", 18_u64 << 30);
    for setting in [&store, "sync_interval: always", "ca_file: /etc/nats/routes/tls.crt", "tls://nats-2.nats-headless"]
    {
        assert!(config.contains(setting), "{setting}: {config}");
    }
    let open: Vec<&Value> = shop.the("NetworkPolicy", "nats").at("/spec/ingress").as_array().unwrap().iter().collect();
    assert!(open.iter().all(|rule| rule.get("from").is_none() == (rule["ports"][0]["port"] == 4222)), "{open:?}");
}

#[test]
fn unworkable_server_values_are_refused() {
    let server = "server.enabled=true";
    let secrets = "global.defaultSecrets=true";
    let keys = format!("authorization.publicKeys.operator={{{KEY}}}");
    for (set, why) in [
        (&[server][..], "global.defaultSecrets=true"),
        (&[server, "global.devStack.enabled=true"], "each bring a NATS"),
        (&[server, secrets, &keys], "remove authorization.publicKeys"),
        (&[server, secrets, "provisioning.streamReplicas=5"], "is above server.replicas"),
        (&[server, secrets, "server.storage=100Mi"], "is below 1Gi"),
    ] {
        let refused = refusal(set);
        assert!(refused.contains(why), "{set:?}: {refused}");
    }
}

#[test]
fn another_projects_platform_has_no_trace_of_the_shop() {
    let monitored = "dashboards.enabled=true,metrics.prometheusRule.enabled=true";
    let platform = Values::new().file("helm/examples/values-platform.yaml").set(monitored);
    for values in [platform, Values::new().set("global.devStack.enabled=true")] {
        let text = helm().template("mesh", &values.release("mesh")).unwrap().text;
        for word in ["shop", "orders", "payments", "inventory", "notifications"] {
            assert_eq!(text.lines().find(|line| line.contains(word)), None);
        }
    }
}

#[test]
fn a_teams_user_needs_a_key_and_a_name_of_its_own() {
    let user = "authorization.users[0].name=payments,authorization.users[0].permissions.publish.allow={own}";
    let key = |user: &str| format!("authorization.publicKeys.{user}={{{KEY}}}");
    let rendering = mesh(&[user, &key("payments")]);
    let users = rendering.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    let expected = json!([{ "nkey": KEY, "permissions": { "publish": { "allow": ["own"] } } }]);
    assert_eq!(serde_json::from_str::<Value>(users).unwrap()["authorization"]["users"], expected);
    let url = "nats.url=nats://nats:4222,provisioning.mode=none";
    let second_operator = user.replace("payments", "operator");
    assert!(refusal(&[url, &second_operator, &key("operator")]).contains("the user operator is there twice"));
    assert!(refusal(&[url, user, &key("operator")]).contains("has payments, which has no key"));
}

#[test]
fn a_refusal_fails_the_release_before_it_changes_anything() {
    let hooks = [
        (case("mesh, production").the("Job", "mesh-plan"), "pre-upgrade"),
        (case("service, synced").the("Job", "loyalty-apply"), "pre-install,pre-upgrade"),
    ];
    for (hook, events) in hooks {
        assert_eq!(hook.at("/metadata/annotations/helm.sh~1hook"), events);
        assert_eq!(hook.at("/metadata/annotations/helm.sh~1hook-output-log-policy"), "hook-failed");
        assert_eq!(hook.at("/spec/podFailurePolicy/rules/0/onExitCodes/values"), &json!([1, 2]));
        // When the hook runs, the release's own ServiceAccount may be missing.
        assert!(hook.pod()["serviceAccountName"].is_null());
    }
    let notes = helm().notes("mesh", &Values::of_a_mesh()).unwrap();
    assert!(notes.contains("logs --tail=-1 --selector"), "with a selector, kubectl prints ten lines: {notes}");
}

#[test]
fn only_the_job_of_a_service_gets_the_deploy_user() {
    for workload in case("service, synced").workloads() {
        let pod = workload.pod().to_string();
        let is_job = workload.at("/metadata/labels/app.kubernetes.io~1component") == "provisioning";
        assert_eq!(
            (pod.contains("loyalty-deploy-nats"), pod.contains("loyalty-nats")),
            (is_job, !is_job),
            "{workload:?}"
        );
    }
    let values =
        Values::new().file("examples/loyalty/helm/values/loyalty.yaml").set("image.tag=1,provisioning.enabled=false");
    assert!(helm().template("service", &values).unwrap().manifest.of("Job").is_empty());
}

#[test]
fn the_chart_takes_the_values_of_sync_with_and_without_a_database() {
    for (service, has_database) in [("orders", true), ("notifications", false)] {
        let values = Values::new().file(&format!("helm/values/{service}.yaml")).release(service);
        let text = helm().template("service", &values.set("image.tag=1,nats.url=nats://nats:4222")).unwrap().text;
        assert!(text.contains(&format!("shop/{service}:")) && text.contains(&format!("{service}-nats")), "{text}");
        assert_eq!(text.contains("MESH_DATABASE_URL"), has_database);
        assert_eq!(text.contains("across_subscribers"), has_database);
        assert_eq!(text.contains(&format!("path: nats/buckets/inbox_{service}.json")), !has_database);
        assert!(text.contains(&format!("path: nats/consumers/{service}.json")), "{text}");
    }
}

#[test]
fn a_projects_trial_is_one_release_without_a_secret_of_the_operator() {
    let services = [("members", "examples/polyglot"), ("loyalty", "examples/loyalty")];
    let files = services.map(|(name, project)| format!("devStack.services.{name}={project}/helm/values/{name}.yaml"));
    let trial = "-f helm/examples/values-project-trial.yaml --set devStack.serviceValues.image.tag=0.1.0";
    let line = format!("template travel helm/mesh {trial} --set-file {}", files.join(","));
    for helm in helms() {
        let text = helm.run(&Vec::from_iter(line.split(' ')), &charts::root()).unwrap();
        let manifest = Manifest::parse(&text).unwrap();
        for (name, _) in services {
            let wait = &manifest.the("Deployment", &format!("travel-{name}")).containers()[0]["args"];
            assert_eq!(wait, &json!(["pod", "wait", "--database", "travel-dev-postgres:5432", "--consumer", name]));
            assert!(!text.contains(&format!("{name}-nats")) && !text.contains(&format!("{name}-deploy-nats")));
        }
    }
    assert!(
        refusal(&["nats.url=nats://nats:4222,provisioning.mode=none", "devStack.services.a=b"])
            .contains("needs global.devStack.enabled")
    );
}

#[test]
fn pods_wait_for_the_servers_in_a_trial_and_nowhere_else() {
    let first = |title: &str| case(title).the("Deployment", "shop-orders").containers()[0]["args"].clone();
    assert_eq!(first("shop, trial"), json!(["pod", "wait", "--database", "shop-dev-postgres:5432"]));
    assert_eq!(first("shop, own NATS"), json!(["migrate"]));
}
