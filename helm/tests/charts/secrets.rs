//! Tests that credentials always come from existing Secrets, never from values.

use charts::{Object, Values, read, root};
use serde_json::{Value, json};

use super::{rendered, service};

/// A secret that a chart generates, looks up or takes from values ends up in two places that can diverge.
#[test]
fn no_template_generates_or_looks_up_secrets() {
    for chart in ["mesh-common", "service", "mesh", "shop"] {
        for entry in std::fs::read_dir(root().join("helm").join(chart).join("templates")).unwrap() {
            let path = entry.unwrap().path();
            // The charts look up only these kinds, and take no secret from them.
            let mut text = std::fs::read_to_string(&path).unwrap();
            for kind in
                [r#""v1" "ConfigMap""#, r#""v1" "ServiceAccount""#, r#""apps/v1" "StatefulSet""#, r#""batch/v1" "Job""#]
            {
                text = text.replace(&format!("lookup {kind}"), "");
            }
            for word in [
                "rand",
                "genCA",
                "genSelfSignedCert",
                "genSignedCert",
                "genPrivateKey",
                "uuidv4",
                "lookup",
                "now",
                "htpasswd",
                "bcrypt",
            ] {
                let called = text.match_indices(word).any(|(at, _)| {
                    let before = text[..at].chars().next_back().unwrap_or(' ');
                    let opened = text[..at].rfind("{{") > text[..at].rfind("}}");
                    opened && !before.is_alphanumeric() && !text[..at].rsplit("{{").next().unwrap().contains("/*")
                });
                assert!(!called, "{} calls {word}", path.display());
            }
        }
    }
    for (title, rendering) in rendered().filter(|(title, _)| title != "shop, trial") {
        assert!(rendering.manifest.of("Secret").is_empty(), "{title}");
    }
}

#[test]
fn no_value_is_a_password() {
    for chart in ["service", "mesh", "shop"] {
        let values: Value = serde_saphyr::from_str(&read(&format!("helm/{chart}/values.yaml")).unwrap()).unwrap();
        let mut names = Vec::new();
        keys(&values, &mut names);
        for name in names.iter().map(|name| name.to_lowercase()) {
            let credential = ["password", "token", "seed", "privatekey"].iter().any(|word| name.contains(word));
            assert!(!credential, "{chart}: {name}");
        }
    }
}

fn keys(value: &Value, into: &mut Vec<String>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        into.push(key.clone());
        keys(value, into);
    }
}

/// Kubernetes updates the files of a mounted Secret, but never one mounted with `subPath`.
#[test]
fn nats_credentials_are_mounted_without_subpath() {
    let rendering = service(&["nats.credsKey=seed.nk"]);
    let deployment = rendering.manifest.the("Deployment", "shop");
    let container = deployment.container("serve");
    assert_eq!(Object::variable(container, "MESH_NATS_CREDS")["value"], "/etc/mesh/nats/seed.nk");
    let mount = json!({ "name": "nats-credentials", "mountPath": "/etc/mesh/nats", "readOnly": true });
    assert_eq!(container["volumeMounts"], json!([mount]));
    let secret = &deployment.pod()["volumes"][0]["secret"];
    assert_eq!(secret["secretName"], "orders-nats");
    assert_eq!(secret["items"], json!([{ "key": "seed.nk", "path": "seed.nk" }]));
    assert!(!rendering.text.contains("subPath"));
    assert!(rendering.text.contains("defaultMode: 0440"), "others on the node must not read it");
}

#[test]
fn the_database_url_comes_from_a_secret() {
    let rendering = service(&[]);
    let deployment = rendering.manifest.the("Deployment", "shop");
    for container in ["migrate", "serve"] {
        let reference =
            &Object::variable(deployment.container(container), "MESH_DATABASE_URL")["valueFrom"]["secretKeyRef"];
        // `uri` is the key in Secrets of CloudNativePG.
        assert_eq!(*reference, json!({ "name": "orders-database", "key": "uri" }), "{container}");
    }
}

#[test]
fn database_mutual_tls_mounts_files_and_sets_pgssl_variables() {
    let tls = ["database.tls.mode=verify-full", "database.tls.caSecret=ca", "database.tls.clientSecret=client"];
    let rendering = service(&tls);
    let deployment = rendering.manifest.the("Deployment", "shop");
    for container in ["migrate", "serve"] {
        let container = deployment.container(container);
        for (name, value) in [
            ("PGSSLMODE", "verify-full"),
            ("PGSSLROOTCERT", "/etc/mesh/database-ca/ca.crt"),
            ("PGSSLCERT", "/etc/mesh/database-client/tls.crt"),
            ("PGSSLKEY", "/etc/mesh/database-client/tls.key"),
        ] {
            assert_eq!(Object::variable(container, name)["value"], value);
        }
        let mounts = container["volumeMounts"].to_string();
        assert!(mounts.contains("/etc/mesh/database-ca") && mounts.contains("/etc/mesh/database-client"), "{mounts}");
    }
}

/// A server that derives the role from the certificate (`cert` in `pg_hba.conf`) needs a separate certificate for the tables'
/// owner.
#[test]
fn migrate_can_present_another_roles_certificate() {
    let owner = ["database.migration.existingSecret=owner", "database.migration.clientSecret=owner-tls"];
    let serving = ["database.tls.clientSecret=orders-tls", "relay.mode=deployment"];
    for (mode, migrating) in [("initContainer", ["shop", "shop-relay"]), ("hook", ["shop-migrate"; 2])] {
        let mode = format!("migrations.mode={mode}");
        let rendering = service(&[&owner[..], &serving, &[mode.as_str()]].concat());
        let shown = |workload: &str, container: &str| {
            let workload = rendering.manifest.workloads().find(|found| found.name() == workload).unwrap();
            let container = workload.container(container);
            assert_eq!(Object::variable(container, "PGSSLCERT")["value"], "/etc/mesh/database-client/tls.crt");
            let mounts = container["volumeMounts"].as_array().unwrap();
            let mount = mounts.iter().find(|mount| mount["mountPath"] == "/etc/mesh/database-client").unwrap();
            let volumes = workload.pod()["volumes"].as_array().unwrap();
            let volume = volumes.iter().find(|volume| volume["name"] == mount["name"]).unwrap();
            volume["secret"]["secretName"].as_str().unwrap().to_owned()
        };
        for workload in migrating {
            assert_eq!(shown(workload, "migrate"), "owner-tls", "{mode}");
        }
        for (workload, container) in [("shop", "serve"), ("shop-relay", "relay"), ("shop-test", "check")] {
            assert_eq!(shown(workload, container), "orders-tls", "{mode}");
        }
    }
}

#[test]
fn nats_mutual_tls_mounts_files_and_sets_their_variables() {
    let set = ["nats.tls.caSecret=nats-ca", "nats.tls.clientSecret=orders-tls", "nats.existingSecret="];
    let rendering = service(&[&set[..], &["relay.mode=deployment"]].concat());
    let mesh = Values::of_a_mesh().set("nats.url=tls://nats:4222").set(set[0]).set(set[1]);
    let mesh = super::helm().template("mesh", &mesh).unwrap();
    let [serve, relay] = ["shop", "shop-relay"].map(|name| rendering.manifest.the("Deployment", name));
    for (workload, name) in [(serve, "serve"), (relay, "relay"), (mesh.manifest.of("Job")[0], "streams")] {
        let container = workload.container(name);
        for (variable, path) in [
            ("MESH_NATS_CA", "/etc/mesh/nats-ca/ca.crt"),
            ("MESH_NATS_CERT", "/etc/mesh/nats-client/tls.crt"),
            ("MESH_NATS_KEY", "/etc/mesh/nats-client/tls.key"),
        ] {
            assert_eq!(Object::variable(container, variable)["value"], path, "{workload:?}");
        }
        let mounts = container["volumeMounts"].as_array().unwrap();
        let volumes = workload.pod()["volumes"].as_array().unwrap();
        for (volume, secret) in [("nats-ca", "nats-ca"), ("nats-client", "orders-tls")] {
            let mount = json!({ "name": volume, "mountPath": format!("/etc/mesh/{volume}"), "readOnly": true });
            assert!(mounts.contains(&mount), "{workload:?}");
            assert!(volumes.iter().any(|known| known["name"] == volume && known["secret"]["secretName"] == secret));
        }
    }
}

#[test]
fn a_database_ca_always_enables_verification() {
    for (mode, rendered) in [("", "verify-ca"), ("require", "verify-ca"), ("verify-full", "verify-full")] {
        let rendering = service(&[&format!("database.tls.mode={mode}"), "database.tls.caSecret=ca"]);
        let container = rendering.manifest.the("Deployment", "shop").container("serve");
        assert_eq!(Object::variable(container, "PGSSLMODE")["value"], rendered, "{mode}");
    }
}

#[test]
fn deposits_and_stock_take_a_token_in_production() {
    let values = charts::Values::new().file("helm/examples/values-shop-existing-nats.yaml");
    let rendering = super::helm().template("shop", &values).unwrap();
    for service in ["payments", "inventory"] {
        let container = rendering.manifest.the("Deployment", &format!("shop-{service}")).container("serve");
        let token = Object::variable(container, &format!("{}_API_TOKEN", service.to_uppercase()));
        assert_eq!(token["valueFrom"]["secretKeyRef"], json!({ "name": "api-tokens", "key": service }));
    }
}
