//! Tests the provisioning of the stream, buckets and consumers from `nats/`, and the values that override it.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use charts::{Rendering, Values, root};
use sagamesh_testkit::{Postgres, PostgresOptions, install};
use serde_json::{Value, json};

use super::api_server::{installed, upgrade};
use super::{RUNTIME, helm, mesh, shops_mesh};

/// Sample public user keys, from the documentation of NATS and of its client.
const KEYS: [&str; 2] = [
    "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4",
    "UBCXCMGAZQZN55X5TTTWMB5CZNZIKJHEDZJOJ3TV63NKPJ6FRXSR2ZO4",
];

/// The declarations as the pod of the Job sees them, by path.
fn mounted(rendering: &Rendering) -> BTreeMap<String, Value> {
    let job = rendering.manifest.of("Job")[0];
    let volume = &job.pod()["volumes"][0]["configMap"];
    let data = rendering.manifest.the("ConfigMap", volume["name"].as_str().unwrap()).at("/data").clone();
    let items = volume["items"].as_array().unwrap().iter();
    items
        .filter(|item| item["path"] != "bundle.json")
        .map(|item| {
            let text = data[item["key"].as_str().unwrap()].as_str().unwrap();
            (item["path"].as_str().unwrap().to_owned(), serde_json::from_str(text).unwrap())
        })
        .collect()
}

/// The files of `nats/`, by path. Each consumer declares the subscribers of its catalogue entry.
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
    for (path, config) in &mut files {
        let Some(file) = path.strip_prefix("consumers/") else { continue };
        let entry: Value = charts::read(&format!("events/catalogue/{file}")).unwrap().parse().unwrap();
        for reaction in entry["reactions"].as_array().unwrap() {
            let majors = ["lifts", "majors"].into_iter().filter_map(|field| reaction[field].as_array()).flatten();
            let declared = json!({ "event": reaction["on"], "majors": Vec::from_iter(majors) });
            let key = format!("mesh.subscriber.{}", reaction["subscriber"].as_str().unwrap());
            config["metadata"][key] = declared.to_string().into();
        }
    }
    files
}

#[test]
fn the_job_applies_exactly_what_the_repository_declares() {
    let rendering = shops_mesh(&[]);
    assert_eq!(mounted(&rendering), declared());
    let container = rendering.manifest.of("Job")[0].containers()[0];
    let args = "streams apply --dir /etc/mesh/declaration --wait 3580 --contracts /etc/mesh/declaration/bundle.json";
    assert_eq!(container["args"], json!(Vec::from_iter(args.split(' '))));
    assert!(container["volumeMounts"].to_string().contains("\"mountPath\":\"/etc/mesh/declaration\""));
}

#[test]
fn stream_replicas_apply_to_every_stream_and_bucket() {
    let files = mounted(&shops_mesh(&["provisioning.streamReplicas=3"]));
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

#[test]
fn unread_events_are_retained_every_hour_with_the_key_of_the_job() {
    let manifest = mesh(&[]).manifest;
    let retain = manifest.of("CronJob")[0];
    let apply = manifest.of("Job")[0];
    assert_eq!(retain.at("/spec/schedule"), "17 * * * *");
    let container = retain.container("streams");
    assert_eq!(container["args"], json!(["streams", "retain", "--wait", "300"]));
    let of_apply = apply.container("streams")["env"].as_array().unwrap();
    assert_eq!(container["env"].as_array().unwrap()[..], of_apply[..of_apply.len() - 1], "all but the owner");
    assert!(helm().template("mesh", &super::nack::values()).unwrap().manifest.of("CronJob").is_empty());
}

/// A service without a database refuses to start if its inbox expires while an event can still be redelivered.
#[test]
fn inbox_retention_is_at_least_twice_the_age_of_the_stream() {
    const DAY: u64 = 86_400 * 1_000_000_000;
    let inbox = |set: &[&str]| mounted(&shops_mesh(set))["buckets/inbox_notifications.json"]["max_age"].clone();
    assert_eq!(inbox(&["provisioning.maxAgeDays=30"]), 60 * DAY);
    assert_eq!(inbox(&["provisioning.maxAgeDays=7"]), 30 * DAY, "as declared, which is longer");
    let unlimited = mounted(&shops_mesh(&["provisioning.maxAgeDays=0"]));
    for file in ["stream.json", "buckets/inbox_notifications.json"] {
        assert_eq!(unlimited[file]["max_age"], 0, "{file}");
    }
}

#[test]
fn the_size_of_the_stream_is_in_bytes() {
    let files = mounted(&mesh(&["provisioning.maxBytes=53687091200"]));
    assert_eq!(files["stream.json"]["max_bytes"], 53_687_091_200_u64);
}

/// A consumer declared in values equals one that a team declares in its own repository.
#[test]
fn a_teams_consumer_gets_the_default_fields() {
    let values = Values::new().file("helm/examples/values-mesh-existing-nats.yaml");
    let consumer = mounted(&helm().template("mesh", &values).unwrap()).remove("consumers/loyalty.json").unwrap();
    let path = root().join("examples/loyalty/nats/consumers/loyalty.json");
    let mut expected: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    expected["description"] = consumer["description"].clone();
    assert_eq!(consumer, expected);
}

#[test]
fn a_teams_consumer_keeps_each_keys_order_unless_it_opts_out_or_has_no_database() {
    let files = mounted(&mesh(&[
        "provisioning.consumers.mail.filter_subjects={evt.a.b.v1.*},provisioning.buckets.inbox_mail.max_age=0",
        r"provisioning.consumers.sums.filter_subjects={evt.a.b.v1.*},provisioning.consumers.sums.metadata.mesh\.order=within_replica",
    ]));
    let mail = &files["consumers/mail.json"];
    let sums = &files["consumers/sums.json"];
    assert_eq!(mail["metadata"], json!({ "mesh.order": "across_replicas" }));
    assert_eq!(sums["metadata"], json!({ "mesh.order": "within_replica", "mesh.key_order": "across_subscribers" }));
    assert_eq!(mail.get("deliver_policy"), None, "the Job asks for it if the stream has older events");
}

/// Streams belong to their account, and earlier charts required none of these values.
#[test]
fn an_installed_release_keeps_its_accounts_and_its_stream() {
    let file = "helm/examples/values-shop-existing-nats.yaml";
    let key = format!("mesh.authorization.publicKeys.orders={{{}}}", KEYS[0]);
    let unset = format!("{key},mesh.provisioning.streamReplicas=null,mesh.provisioning.maxBytes=null");
    for (accounts, section) in [("shared", "authorization"), ("separate", "accounts")] {
        let values = Values::new().file(file).set(&key).set(&format!("mesh.authorization.accounts={accounts}"));
        let upgraded = upgrade(&installed(&values), "shop", file, &unset).unwrap();
        let data = |map: &str, key: &str| -> Value {
            upgraded.the("ConfigMap", map).at("/data")[key].as_str().unwrap().parse().unwrap()
        };
        assert!(data("shop-mesh-users", "users.conf")[section].is_object(), "{accounts}");
        assert_eq!(data("shop-mesh-nats", "stream.json"), declared()["stream.json"]);
    }
}

/// Uses the example in `services/README.md`.
#[test]
fn a_consumer_of_the_shop_can_begin_later() {
    let page = std::fs::read_to_string(root().join("services/README.md")).unwrap();
    let values = &charts::blocks(&page, "yaml")[0];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("values.yaml");
    std::fs::write(&file, values).unwrap();
    let mut files =
        mounted(&helm().template("shop", &Values::of_the_shops_mesh().file(file.to_str().unwrap())).unwrap());
    let consumer = files.get_mut("consumers/notifications.json").unwrap();
    consumer["description"] = declared()["consumers/notifications.json"]["description"].clone();
    let mut expected = declared();
    let later = expected.get_mut("consumers/notifications.json").unwrap();
    later["deliver_policy"] = json!("by_start_time");
    later["opt_start_time"] = json!("2026-01-31T09:30:00Z");
    assert_eq!(files, expected);
}

/// A false or empty value overrides the default like any other.
#[test]
fn a_bucket_field_can_be_set_to_false() {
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
fn by_default_a_mesh_has_its_streams_alone() {
    // A release of 0.5.0 keeps the second value.
    for set in [&[] as &[_], &["provisioning.shop=false"]] {
        let files = mounted(&mesh(set));
        assert_eq!(Vec::from_iter(files.keys()), ["stream.json", "streams/OPS.json", "users.json"]);
    }
}

#[test]
fn declarations_of_an_excluded_service_are_left_out() {
    let files = mounted(&shops_mesh(&["provisioning.without={notifications}"]));
    let mut others = declared();
    others.retain(|path, _| !path.contains("notifications"));
    assert_eq!(files, others);
}

/// Tools that query all services would report a consumer without a service as missing.
#[test]
fn the_shop_has_consumers_for_the_services_that_it_installs() {
    for (example, mails) in [("values-shop-trial.yaml", false), ("values-shop-existing-nats.yaml", true)] {
        let values = Values::new().file(&format!("helm/examples/{example}"));
        let files = mounted(&helm().template("shop", &values).unwrap());
        assert_eq!(files.contains_key("consumers/notifications.json"), mails, "{example}");
        assert!(files.contains_key("consumers/orders.json"), "{example}");
    }
}

#[test]
fn provisioning_mode_none_renders_no_job() {
    let rendering = mesh(&["provisioning.mode=none"]);
    assert!(rendering.manifest.of("Job").is_empty() && rendering.manifest.of("ConfigMap").is_empty());
}

/// A changed declaration must create a new Job, since nothing would read a changed ConfigMap alone.
#[test]
fn a_changed_declaration_is_applied() {
    let name = |set: &[&str]| mesh(set).manifest.of("Job")[0].name().to_owned();
    assert_eq!(name(&[]), name(&[]));
    assert_ne!(name(&[]), name(&["provisioning.maxAgeDays=30"]));
}

/// Covers the NATS and PostgreSQL servers of `global.devStack`.
#[test]
fn trial_servers_start_independently_and_restart_on_a_change() {
    let values = Values::new().set("global.devStack.enabled=true");
    let rendering = helm().template("shop", &values).unwrap();
    for name in ["shop-dev-nats", "shop-dev-postgres"] {
        let server = rendering.manifest.the("StatefulSet", name);
        assert_eq!(server.at("/spec/podManagementPolicy"), "Parallel");
        let annotations = server.at("/spec/template/metadata/annotations").to_string();
        assert!(annotations.contains("checksum/"), "{annotations}");
    }
    let config = rendering.manifest.the("ConfigMap", "shop-dev-nats").at("/data/nats.conf").as_str().unwrap();
    let store = format!("max_file_store: {}\n", (2_u64 << 30) * 9 / 10);
    assert!(config.contains("sync_interval: always") && config.contains(&store), "{config}");
    // Each service gets its own database, without a password.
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

/// A user has two keys during a rotation, and a user without a key cannot connect.
#[test]
fn only_users_with_a_key_are_rendered_with_declared_permissions() {
    let keys = format!("authorization.publicKeys.orders={{{},{}}}", KEYS[0], KEYS[1]);
    let rendering = shops_mesh(&[&keys, "authorization.namespace=nats"]);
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
fn a_teams_user_is_added_and_a_key_without_a_user_is_refused() {
    let key = format!("authorization.publicKeys.loyalty={{{}}}", KEYS[0]);
    let values = Values::of_a_mesh().set("authorization.accounts=separate").set(&key);
    let error = helm().template("mesh", &values).map(drop).unwrap_err();
    assert!(error.contains("has a key for loyalty, which is no user"), "{error}");
    // The output of `meshctl nats permissions --catalogue`, nested under `authorization`.
    let printed = std::fs::read_to_string(root().join("examples/loyalty/nats/users.json")).unwrap();
    let directory = charts::scratch().unwrap();
    let file = directory.path().join("users.json");
    std::fs::write(&file, format!("{{\"authorization\":{printed}}}")).unwrap();
    let rendering = helm().template("mesh", &values.file(file.to_str().unwrap())).unwrap();
    let users = rendering.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    assert!(users.contains("evt.loyalty.>") || users.contains("EVT.loyalty"), "{users}");
}

/// Each service owns its trial database, and cannot connect to another's.
#[test]
fn postgresql_accepts_the_trial_database_script() {
    let rendering = mesh(&["global.devStack.enabled=true", "devStack.databases={orders,payments}"]);
    let script = rendering.manifest.the("ConfigMap", "shop-dev-postgres").at("/data/databases.sql").as_str().unwrap();
    RUNTIME.block_on(async {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        for statement in script.lines().filter(|line| !line.trim().is_empty()) {
            postgres.execute(statement).await.unwrap();
        }
        let may = |role: &str, database: &str| format!("has_database_privilege('{role}', '{database}', 'connect')");
        let own = may("orders", "orders");
        let other = may("orders", "payments");
        postgres.execute(&format!("do $$ begin assert {own} and not {other}; end $$")).await.unwrap();
    });
}

/// The trial server also authenticates users, if any are configured.
#[test]
fn nats_server_accepts_the_trial_configuration() {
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
    let rendering =
        shops_mesh(&[&key, "nats.url=nats://leaf:4222?domain=hub", "provisioning.bucketMaxBytes=1073741824"]);
    for (_, bucket) in mounted(&rendering).iter().filter(|(path, _)| path.starts_with("buckets/")) {
        assert_eq!(bucket["max_bytes"], 1_073_741_824);
    }
    let users = rendering.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    for subject in ["$JS.hub.API.CONSUMER.INFO.EVT.notifications", "$JS.hub.API.$KV.inbox_notifications.>"] {
        assert!(users.contains(subject), "{subject}: {users}");
    }
}
