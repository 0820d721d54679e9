//! Writes the files of a single nats-server: its whole configuration, and its certificate. They hold no user's private key.

use std::path::{Path, PathBuf};

use cli_base::json::read_json;
use client::seeds::write_private;
use serde_json::{Value, json};

use super::certificates::FOR_CLIENTS;
use super::keyring::Keyring;
use super::{objects, renewal};

/// Returns their folder. The paths in the configuration are relative to it, so that it can be copied to the server.
pub(super) fn write(keyring: &Keyring) -> anyhow::Result<PathBuf> {
    let folder = keyring.folder.join("nats-server");
    let [_, certificate, key] = FOR_CLIENTS;
    let mut config = objects::authorization(keyring)?;
    config["port"] = 4222.into();
    // Monitoring has no authentication.
    config["http"] = "127.0.0.1:8222".into();
    config["tls"] = json!({ "cert_file": certificate, "key_file": key });
    let file = folder.join("nats-server.conf");
    config["jetstream"] = jetstream(&file)?;
    write_private(&file, format!("{config:#}\n").as_bytes())?;
    for name in [certificate, key] {
        write_private(&folder.join(name), &renewal::read(&keyring.folder, name)?)?;
    }
    Ok(folder)
}

/// An existing file keeps this section, which has to fit the server's disk, and which a reload cannot always change.
fn jetstream(file: &Path) -> anyhow::Result<Value> {
    let mut existing: Value = if file.exists() { read_json(file)? } else { Value::Null };
    // The server's own defaults are a temporary folder, a sync every two minutes, and a share of what is free at each start.
    let new = || json!({ "store_dir": "data", "sync_interval": "always", "max_file_store": "8G" });
    Ok(existing.get_mut("jetstream").map_or_else(new, Value::take))
}
