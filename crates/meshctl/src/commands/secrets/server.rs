//! Writes the files of a single nats-server: its whole configuration, and its certificate. They hold no user's private key.

use std::path::PathBuf;

use client::seeds::write_private;
use serde_json::json;

use super::certificates::FOR_CLIENTS;
use super::keyring::Keyring;
use super::{objects, renewal};

/// Returns their folder. The paths in the configuration are relative to it, so that it can be copied to the server.
pub(super) fn write(keyring: &Keyring) -> anyhow::Result<PathBuf> {
    let (folder, [_, certificate, key]) = (keyring.folder.join("nats-server"), FOR_CLIENTS);
    let mut config = objects::authorization(keyring)?;
    config["port"] = 4222.into();
    // Monitoring has no authentication.
    config["http"] = "127.0.0.1:8222".into();
    config["tls"] = json!({ "cert_file": certificate, "key_file": key });
    // The server's own default is a temporary folder, and a sync every two minutes.
    config["jetstream"] = json!({ "store_dir": "data", "sync_interval": "always" });
    write_private(&folder.join("nats-server.conf"), format!("{config:#}\n").as_bytes())?;
    for name in [certificate, key] {
        write_private(&folder.join(name), &renewal::read(&keyring.folder, name)?)?;
    }
    Ok(folder)
}
