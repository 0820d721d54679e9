//! Renders the key folder as Kubernetes objects, under the charts' default names.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cli_base::json::read_bytes;
use cli_base::outcome::Failure;
use client::seeds::Key;
use project::accounts;
use serde_json::{Value, json};

use super::certificates::{FOR_CLIENTS, FOR_ROUTES};
use super::keyring::{Data, Keyring, Place};
use super::{Accounts, renewal};

/// Renders all objects as one `List`.
pub(super) fn list(keyring: &Keyring) -> anyhow::Result<Value> {
    let Place { namespace, nats_namespace, .. } = &keyring.place;
    let namespaces: BTreeSet<&String> =
        keyring.users.iter().map(|user| &user.namespace).chain([nats_namespace]).collect();
    let of_namespace = |name| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    let mut items: Vec<Value> = namespaces.into_iter().map(of_namespace).collect();
    let users = format!("{:#}\n", authorization(keyring)?);
    items.push(object("ConfigMap", nats_namespace, "mesh-users", &json!({ "users.conf": users })));

    let read = |file: &str| renewal::read(&keyring.folder, file);
    let [authority, server, server_key] = FOR_CLIENTS;
    let [routes, routes_key] = FOR_ROUTES;
    for (name, certificate, key) in [("nats-tls", server, server_key), ("nats-routes", routes, routes_key)] {
        let data = Data::from([("tls.crt".to_owned(), read(certificate)?), ("tls.key".to_owned(), read(key)?)]);
        let mut secret = secret(nats_namespace, name, &data);
        secret["type"] = "kubernetes.io/tls".into();
        items.push(secret);
    }
    // KEDA needs the stream's account to find a consumer's lag.
    let stream_account = match keyring.accounts {
        Accounts::Shared => "$G",
        Accounts::Separate => accounts::HUB,
    };
    for user in &keyring.users {
        let data = Data::from([
            ("nats.creds".to_owned(), read_bytes(&keyring.seeds().file(&user.name, Key::Current))?),
            ("ca.crt".to_owned(), read(authority)?),
            ("url".to_owned(), format!("tls://nats.{nats_namespace}.svc:4222").into_bytes()),
            ("account".to_owned(), stream_account.into()),
        ]);
        // Kubernetes names cannot contain underscores.
        let name = user.name.replace('_', "-");
        items.push(secret(&user.namespace, &format!("{name}-nats"), &data));
        if user.signs {
            let data = Data::from([("secret".to_owned(), read_bytes(&keyring.signing_file(&user.name))?)]);
            items.push(secret(&user.namespace, &format!("{name}-signing"), &data));
        }
    }
    items.extend(keyring.values()?.iter().map(|(name, data)| secret(namespace, name, data)));
    refuse_duplicates(&items)?;
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": items }))
}

/// The part of the servers' configuration with each user's keys, permissions and account.
pub(super) fn authorization(keyring: &Keyring) -> anyhow::Result<Value> {
    let mut by_account: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for user in &keyring.users {
        let account = match keyring.accounts {
            Accounts::Shared => accounts::HUB,
            Accounts::Separate => accounts::account_of(&user.name, &user.permissions),
        };
        let keys = keyring.seeds().public_keys(&user.name)?;
        let entries = keys.iter().map(|key| json!({ "nkey": key, "permissions": user.permissions }));
        by_account.entry(account).or_default().extend(entries);
    }
    Ok(match keyring.accounts {
        Accounts::Shared => json!({ "authorization": { "users": Vec::from_iter(by_account.values().flatten()) } }),
        Accounts::Separate => {
            let mut section =
                accounts::section(keyring.users.iter().map(|user| (user.name.as_str(), &user.permissions)));
            by_account.into_iter().for_each(|(account, users)| section[account]["users"] = users.into());
            json!({ "accounts": section })
        }
    })
}

fn secret(namespace: &str, name: &str, data: &Data) -> Value {
    let encoded: BTreeMap<&String, String> = data.iter().map(|(key, bytes)| (key, STANDARD.encode(bytes))).collect();
    object("Secret", namespace, name, &json!(encoded))
}

fn object(kind: &str, namespace: &str, name: &str, data: &Value) -> Value {
    let labels = json!({ "app.kubernetes.io/part-of": "event-mesh", "app.kubernetes.io/managed-by": "meshctl" });
    let metadata = json!({ "name": name, "namespace": namespace, "labels": labels });
    json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata, "data": data })
}

/// Rejects two Secrets with the same name, because `kubectl` would overwrite the first with the second.
fn refuse_duplicates(items: &[Value]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    let mut secrets = items.iter().filter(|item| item["kind"] == "Secret").map(|item| &item["metadata"]);
    match secrets.find(|metadata| !seen.insert(metadata.to_string())) {
        Some(metadata) => Err(Failure::usage(format!("two Secrets would be named {}: rename one", metadata["name"]))),
        None => Ok(()),
    }
}
