//! The configuration file of a server. The format of nats-server includes JSON.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::Launcher;
use crate::nats::accounts;
use crate::nats::keys::Identity;
use crate::nats::routes::Routes;

/// How long a client may take over TLS and over its login. The default of two seconds is too short on a busy machine.
const HANDSHAKE_SECONDS: u64 = 60;

/// The whole configuration as the server is given it.
pub(in crate::nats) fn build(node: &Launcher) -> Value {
    let host = Ipv4Addr::LOCALHOST;
    let mut config = json!({
        "server_name": node.name,
        "host": host,
        "port": node.port.number(),
        "http": node.monitor_port.address(),
        "jetstream": { "store_dir": node.store() },
    });
    if !node.default_sync {
        config["jetstream"]["sync_interval"] = json!("always");
        // A tag that a stream's `placement` can require.
        config["server_tags"] = json!(["sync:always"]);
    }
    if let Some(tls) = &node.tls {
        config["tls"] = json!({
            "cert_file": tls.server_certificate,
            "key_file": tls.server_key,
            "ca_file": tls.authority,
            "verify": true,
            "timeout": HANDSHAKE_SECONDS,
        });
    }
    let users: Vec<Value> = node.identities.iter().filter_map(Identity::entry).collect();
    if !users.is_empty() {
        config["authorization"] = json!({ "users": users, "timeout": HANDSHAKE_SECONDS });
    }
    if let Some(Routes { port, peers, advertised }) = &node.routes {
        let routes: Vec<String> = peers.iter().map(|peer| format!("nats://{host}:{peer}")).collect();
        config["cluster"] = json!({
            "name": "testkit",
            "host": host,
            "port": port.number(),
            "routes": routes,
            // Do not advertise the other nodes to clients, which would bypass a proxy in front of one.
            "no_advertise": node.advertised.is_none(),
        });
        if let Some(advertised) = advertised {
            config["cluster"]["advertise"] = json!(advertised);
        }
        if let Some(address) = &node.advertised {
            config["client_advertise"] = json!(address);
        }
    }
    for (name, value) in node.settings().iter() {
        match name.split_once('/') {
            Some((block, field)) => config[block][field] = value.clone(),
            None => config[name] = value.clone(),
        }
    }
    move_to_accounts(&mut config, &node.identities);
    config
}

/// Moves the users from the default account to those that the configuration declares, if it does.
fn move_to_accounts(config: &mut Value, identities: &[Identity]) {
    let Some(section) = config.get(accounts::SECTION).cloned() else { return };
    for identity in identities {
        let Some((account, entry)) = accounts::of_user(&section, identity.name()).zip(identity.entry()) else {
            continue;
        };
        match &mut config[accounts::SECTION][account]["users"] {
            Value::Array(users) => users.push(entry),
            none => *none = json!([entry]),
        }
        if let Some(authorization) = config["authorization"].as_object_mut() {
            authorization.remove("users");
        }
    }
}
