//! Stream, buckets and consumers: what `nats/` declares, and what values change.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use charts::{Rendering, Values, root};
use serde_json::{Value, json};
use testkit::{Postgres, PostgresOptions, install};

use super::{RUNTIME, helm, mesh};

/// Public keys of users, from the documents of NATS and of its client.
const KEYS: [&str; 2] = [
    "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4",
    "UBCXCMGAZQZN55X5TTTWMB5CZNZIKJHEDZJOJ3TV63NKPJ6FRXSR2ZO4",
];

/// The files as the pod of the Job sees them, by path.
fn mounted(rendering: &Rendering) -> BTreeMap<String, Value> {
    let job = rendering.manifest.of("Job")[0];
    let volume = &job.pod()["volumes"][0]["configMap"];
    let data = rendering.manifest.the("ConfigMap", volume["name"].as_str().unwrap()).at("/data").clone();
    let items = volume["items"].as_array().unwrap().iter();
    items
        .map(|item| {
            let text = data[item["key"].as_str().unwrap()].as_str().unwrap();
            (item["path"].as_str().unwrap().to_owned(), serde_json::from_str(text).unwrap())
        })
        .collect()
}

/// The files of `nats/`, by path.
fn declared() -> BTreeMap<String, Value> {
    fn collect(directory: &Path, prefix: &str, into: &mut BTreeMap<String, Value>) {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let name = format!("{prefix}{}", path.file_name().unwrap().to_str().unwrap());
            if path.is_dir() {
                collect(&path, &format!("{name}/"), into);
            } else if name.ends_with(".json") {
                into.insert(name, serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap());
            }
        }
    }
    let mut files = BTreeMap::new();
    collect(&root().join("nats"), "", &mut files);
    files
}

#[test]
fn the_job_applies_exactly_what_the_repository_declares() {
    let rendering = mesh(&[]);
    assert_eq!(mounted(&rendering), declared());
    let container = rendering.manifest.of("Job")[0].containers()[0];
    assert_eq!(container["args"], json!(["streams", "apply", "--dir", "/etc/mesh/declaration", "--wait", "3580"]));
    assert!(container["volumeMounts"].to_string().contains("\"mountPath\":\"/etc/mesh/declaration\""));
}

#[test]
fn a_cluster_gets_three_of_everything_that_is_stored() {
    let files = mounted(&mesh(&["provisioning.streamReplicas=3"]));
    for (path, config) in files {
        let stored = path == "stream.json" || path.starts_with("streams/") || path.starts_with("buckets/");
        let expected = if stored { json!(3) } else { declared()[&path]["num_replicas"].clone() };
        assert_eq!(config["num_replicas"], expected, "{path}");
    }
}

#[test]
fn the_age_of_the_stream_is_in_nanoseconds() {
    assert_eq!(
        mounted(&mesh(&["provisioning.maxAgeDays=30"]))["stream.json"]["max_age"],
        30_u64 * 86_400 * 1_000_000_000
    );
}

/// A service without a database does not start on an inbox that forgets while a fact may come again.
#[test]
fn an_inbox_remembers_for_twice_the_age_of_the_stream() {
    const DAY: u64 = 86_400 * 1_000_000_000;
    let inbox = |set: &[&str]| mounted(&mesh(set))["buckets/inbox_notifications.json"]["max_age"].clone();
    assert_eq!(inbox(&["provisioning.maxAgeDays=30"]), 60 * DAY);
    assert_eq!(inbox(&["provisioning.maxAgeDays=7"]), 30 * DAY, "as declared, which is longer");
}

#[test]
fn the_size_of_the_stream_is_in_bytes() {
    let files = mounted(&mesh(&["provisioning.maxBytes=53687091200"]));
    assert_eq!(files["stream.json"]["max_bytes"], 53_687_091_200_u64);
}

/// A consumer as a team declares it in its own repository.
#[test]
fn a_teams_consumer_has_the_usual_members() {
    let values = Values::new().file("helm/examples/values-mesh-production.yaml");
    let consumer = mounted(&helm().template("mesh", &values).unwrap()).remove("consumers/loyalty.json").unwrap();
    let path = root().join("examples/loyalty/nats/consumers/loyalty.json");
    let mut expected: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    expected["description"] = consumer["description"].clone();
    assert_eq!(consumer, expected);
}

/// A durable of the shop that begins later, as the page of its service shows it.
#[test]
fn a_consumer_of_the_shop_can_begin_later() {
    let page = std::fs::read_to_string(root().join("docs/services/notifications.md")).unwrap();
    let values = &charts::blocks(&page, "yaml")[0];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("values.yaml");
    std::fs::write(&file, values).unwrap();
    let mut files = mounted(
        &helm().template("mesh", &Values::new().file(file.to_str().unwrap()).set("nats.url=nats://nats:4222")).unwrap(),
    );
    let consumer = files.get_mut("consumers/notifications.json").unwrap();
    consumer["description"] = declared()["consumers/notifications.json"]["description"].clone();
    let mut expected = declared();
    let later = expected.get_mut("consumers/notifications.json").unwrap();
    later["deliver_policy"] = json!("by_start_time");
    later["opt_start_time"] = json!("2026-01-31T09:30:00Z");
    assert_eq!(files, expected);
}

/// What is false or nothing is a value like any other.
#[test]
fn a_member_of_a_bucket_can_be_switched_off() {
    let set =
        ["provisioning.buckets.inbox_mail.max_age=3600000000000", "provisioning.buckets.inbox_mail.deny_delete=false"];
    let bucket = mounted(&mesh(&set)).remove("buckets/inbox_mail.json").unwrap();
    assert_eq!(bucket["name"], "KV_inbox_mail");
    assert_eq!(bucket["subjects"], json!(["$KV.inbox_mail.>"]));
    assert_eq!(bucket["deny_delete"], false);
    assert_eq!(bucket["max_age"], 3_600_000_000_000_u64);
    let usual = declared().remove("buckets/inbox_notifications.json").unwrap();
    let members = |config: &Value| -> Vec<String> {
        config.as_object().unwrap().keys().filter(|member| *member != "description").cloned().collect()
    };
    assert_eq!(members(&bucket), members(&usual));
}

#[test]
fn a_platform_without_the_shop_has_its_streams_alone() {
    let files = mounted(&mesh(&["provisioning.shop=false"]));
    let paths: Vec<&str> = files.keys().map(String::as_str).collect();
    assert_eq!(paths, ["stream.json", "streams/OPS.json", "users.json"]);
}

#[test]
fn what_belongs_to_a_service_that_is_not_installed_is_left_out() {
    let files = mounted(&mesh(&["provisioning.without={notifications}"]));
    let mut others = declared();
    others.retain(|path, _| !path.contains("notifications"));
    assert_eq!(files, others);
}

/// A consumer that nobody reads from is missed by whoever asks all services.
#[test]
fn the_shop_has_consumers_for_the_services_that_it_installs() {
    for (example, mails) in [("values-shop-trial.yaml", false), ("values-shop-production.yaml", true)] {
        let values = Values::new().file(&format!("helm/examples/{example}"));
        let files = mounted(&helm().template("shop", &values).unwrap());
        assert_eq!(files.contains_key("consumers/notifications.json"), mails, "{example}");
        assert!(files.contains_key("consumers/orders.json"), "{example}");
    }
}

#[test]
fn nothing_is_applied_where_somebody_else_does_it() {
    let rendering = mesh(&["provisioning.mode=none"]);
    assert!(rendering.manifest.of("Job").is_empty() && rendering.manifest.of("ConfigMap").is_empty());
}

/// Another declaration is another Job; a ConfigMap alone would be read by nobody.
#[test]
fn a_changed_declaration_is_applied() {
    let name = |set: &[&str]| mesh(set).manifest.of("Job")[0].name().to_owned();
    assert_eq!(name(&[]), name(&[]));
    assert_ne!(name(&[]), name(&["provisioning.maxAgeDays=30"]));
}

/// The servers for a trial.
#[test]
fn the_servers_for_a_trial_start_by_themselves_and_restart_on_a_change() {
    let values = Values::new().set("global.devStack.enabled=true");
    let rendering = helm().template("shop", &values).unwrap();
    for name in ["shop-dev-nats", "shop-dev-postgres"] {
        let server = rendering.manifest.the("StatefulSet", name);
        assert_eq!(server.at("/spec/podManagementPolicy"), "Parallel");
        let annotations = server.at("/spec/template/metadata/annotations").to_string();
        assert!(annotations.contains("checksum/"), "{annotations}");
    }
    let config = rendering.manifest.the("ConfigMap", "shop-dev-nats").at("/data/nats.conf").as_str().unwrap();
    assert!(config.contains("sync_interval: always"), "{config}");
    // Each service finds its own database, and nobody is asked for a password.
    for service in ["orders", "payments", "inventory"] {
        let secret = rendering.manifest.the("Secret", &format!("shop-dev-database-{service}"));
        assert_eq!(
            secret.at("/stringData/uri"),
            &json!(format!("postgres://{service}@shop-dev-postgres:5432/{service}"))
        );
        let text = rendering.manifest.the("Deployment", &format!("shop-{service}")).0.to_string();
        assert!(text.contains(&format!("shop-dev-database-{service}")) && text.contains("nats://shop-dev-nats:4222"));
    }
}

/// A user has two keys while it changes them, and who has none cannot connect.
#[test]
fn users_of_the_server_are_those_with_a_key_and_may_do_what_is_declared() {
    let keys = format!("authorization.publicKeys.orders={{{},{}}}", KEYS[0], KEYS[1]);
    let rendering = mesh(&[&keys, "authorization.namespace=nats"]);
    let map = rendering.manifest.the("ConfigMap", "shop-mesh-users");
    assert_eq!(map.at("/metadata/namespace"), "nats");
    let users: Value = serde_json::from_str(map.at("/data/users.conf").as_str().unwrap()).unwrap();
    let declared = declared().remove("users.json").unwrap()["users"].take();
    let orders = declared.as_array().unwrap().iter().find(|user| user["name"] == "orders").unwrap();
    let expected = KEYS.map(|key| json!({ "nkey": key, "permissions": orders["permissions"] }));
    assert_eq!(users, json!({ "authorization": { "users": expected } }));
    assert!(mesh(&[]).manifest.objects().all(|object| !object.name().ends_with("-users")));
}

#[test]
fn a_teams_user_is_added_and_a_key_of_nobody_is_refused() {
    let key = format!("authorization.publicKeys.loyalty={{{}}}", KEYS[0]);
    let values = Values::new().set("nats.url=nats://nats:4222").set(&key);
    let said = helm().template("mesh", &values).map(drop).unwrap_err();
    assert!(said.contains("has a key for loyalty, which is no user"), "{said}");
    // The file as `meshctl nats permissions --catalogue` prints it, below the key where it belongs.
    let printed = std::fs::read_to_string(root().join("examples/loyalty/nats/users.json")).unwrap();
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("users.json");
    std::fs::write(&file, format!("{{\"authorization\":{printed}}}")).unwrap();
    let rendering = helm().template("mesh", &values.file(file.to_str().unwrap())).unwrap();
    let users = rendering.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    assert!(users.contains("evt.loyalty.>") || users.contains("EVT.loyalty"), "{users}");
}

/// Each service owns its database there, and may not enter another's.
#[test]
fn a_postgresql_server_takes_the_databases_of_the_trial() {
    let rendering = mesh(&["global.devStack.enabled=true"]);
    let script = rendering.manifest.the("ConfigMap", "shop-dev-postgres").at("/data/databases.sql").as_str().unwrap();
    RUNTIME.block_on(async {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        for statement in script.lines().filter(|line| !line.trim().is_empty()) {
            postgres.execute(statement).await.unwrap();
        }
        let may = |role: &str, database: &str| format!("has_database_privilege('{role}', '{database}', 'connect')");
        let (own, other) = (may("orders", "orders"), may("orders", "payments"));
        postgres.execute(&format!("do $$ begin assert {own} and not {other}; end $$")).await.unwrap();
    });
}

/// The server for a trial admits users as well, when it is told of any.
#[test]
fn a_nats_server_takes_the_configuration_of_the_trial() {
    let keys = format!("authorization.publicKeys.operator={{{}}}", KEYS[0]);
    for set in [&["global.devStack.enabled=true"] as &[_], &["global.devStack.enabled=true", &keys]] {
        let rendering = mesh(set);
        let directory = charts::scratch().unwrap();
        let config = rendering.manifest.the("ConfigMap", "shop-dev-nats").at("/data").clone();
        for (file, text) in config.as_object().unwrap() {
            std::fs::write(directory.path().join(file), text.as_str().unwrap()).unwrap();
        }
        assert_eq!(config.get("users.conf").is_some(), set.len() == 2);
        let server = RUNTIME.block_on(install::nats_server()).unwrap();
        let output = Command::new(server.path).arg("-t").arg("-c").arg(directory.path().join("nats.conf")).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_hosted_nats_gets_a_size_for_each_bucket_and_permissions_in_its_domain() {
    let key = format!("authorization.publicKeys.notifications={{{}}}", KEYS[0]);
    let rendering = mesh(&[&key, "nats.url=nats://leaf:4222?domain=hub", "provisioning.bucketMaxBytes=1073741824"]);
    for (_, bucket) in mounted(&rendering).iter().filter(|(path, _)| path.starts_with("buckets/")) {
        assert_eq!(bucket["max_bytes"], 1_073_741_824);
    }
    let users = rendering.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    for subject in ["$JS.hub.API.CONSUMER.INFO.EVT.notifications", "$JS.hub.API.$KV.inbox_notifications.>"] {
        assert!(users.contains(subject), "{subject}: {users}");
    }
}
