//! The addresses and credentials of the mesh that a command talks to.

use std::collections::BTreeMap;
use std::path::PathBuf;

use async_nats::ServerAddr;
use cli_base::outcome::Failure;
use serde::{Deserialize, Serialize};

/// The TLS files for the NATS connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct NatsTls {
    /// PEM file with the CA certificates that verify the NATS server [default: the system's]
    #[arg(long, global = true, env = "MESH_NATS_CA", value_name = "FILE")]
    pub nats_ca: Option<PathBuf>,
    /// PEM file with the client certificate, for a NATS server that requires one
    #[arg(long, global = true, env = "MESH_NATS_CERT", value_name = "FILE")]
    pub nats_cert: Option<PathBuf>,
    /// PEM file with the client certificate's key
    #[arg(long, global = true, env = "MESH_NATS_KEY", value_name = "FILE")]
    pub nats_key: Option<PathBuf>,
}

impl NatsTls {
    /// The same files, as a service's configuration has them.
    pub fn files(&self) -> sagamesh::config::NatsTls {
        sagamesh::config::NatsTls {
            ca: self.nats_ca.clone(),
            client: self.nats_cert.clone().zip(self.nats_key.clone()),
        }
    }
}

/// The file `dev.json`: the processes and addresses of a `dev` run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevRecord {
    /// The supervisor.
    pub pid: u32,
    /// The broker.
    pub nats: NatsRecord,
    /// The replicas of each service.
    pub services: BTreeMap<String, Vec<ServiceRecord>>,
    /// The observer, if the run has started one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observer: Option<ObserverRecord>,
}

/// The observer of a `dev` run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObserverRecord {
    /// The address of its pages and its API.
    pub http_url: String,
    /// The URL of its own database.
    pub database_url: String,
    /// The file with its NATS credentials.
    pub nats_creds: PathBuf,
}

/// The broker of a `dev` run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NatsRecord {
    /// The client URL.
    pub url: String,
    /// The HTTP monitoring endpoint.
    pub monitor_url: String,
    /// File with the seed of a user that may read everything.
    pub operator_creds: PathBuf,
}

/// One replica of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// Its HTTP address.
    pub http_url: String,
    /// Its database, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_url: Option<String>,
    /// Its process.
    pub pid: u32,
}

/// One mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The NATS servers, separated by commas.
    pub nats_url: String,
    /// The operator's credentials; none for an open server.
    pub credentials: Option<PathBuf>,
    /// The TLS files; none for a server without TLS.
    pub tls: NatsTls,
    /// The `dev` run, if it is one.
    pub dev: Option<DevRecord>,
    /// How it was selected, for error messages.
    pub origin: String,
}

impl Target {
    /// The mesh of a `dev` run.
    pub fn of_run(dev: DevRecord, origin: &str) -> Self {
        Self {
            nats_url: dev.nats.url.clone(),
            credentials: Some(dev.nats.operator_creds.clone()),
            tls: NatsTls::default(),
            dev: Some(dev),
            origin: origin.to_owned(),
        }
    }

    /// Its name in prompts: the directory of a `dev` run, else the servers.
    pub fn name(&self) -> &str {
        if self.dev.is_some() { &self.origin } else { &self.nats_url }
    }

    /// The HTTP address of a service's first replica.
    ///
    /// # Errors
    /// A usage error when it is not known.
    pub fn http_url(&self, service: &str) -> anyhow::Result<&str> {
        let replicas = self.dev.as_ref().and_then(|dev| dev.services.get(service));
        let first = replicas.and_then(|replicas| replicas.first()).map(|replica| replica.http_url.as_str());
        first.ok_or_else(|| Failure::usage(format!("the HTTP address of {service} is not known here: name it")))
    }
}

/// Parses a comma-separated list of NATS servers.
///
/// # Errors
/// A usage error, which does not echo the input because that may contain a secret.
pub(crate) fn servers(urls: &str) -> anyhow::Result<Vec<ServerAddr>> {
    let named = urls.split(',').map(str::trim).filter(|url| !url.is_empty());
    let servers: Result<Vec<ServerAddr>, _> = named.map(str::parse).collect();
    match servers {
        // Check the raw text: a parser mistakes a password with `/` or `#` for a host or path, which would be printed.
        _ if urls.replace("?domain=", "").contains(['@', '?', '&', '#']) || urls.contains("%40") => {
            Err(Failure::usage(
                "the address of NATS must not contain a user, a password or a token; --nats-creds names a file that does",
            ))
        }
        Ok(servers) if !servers.is_empty() => Ok(servers),
        _ => Err(Failure::usage("the address of NATS has to be like nats://host:port, several separated by commas")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_separated_list_of_servers_is_parsed() {
        let hosts = |urls: &str| -> Vec<String> {
            servers(urls).unwrap().iter().map(|server| format!("{}:{}", server.host(), server.port())).collect()
        };
        assert_eq!(hosts("nats://a:4222"), ["a:4222"]);
        assert_eq!(hosts("nats://a:4222, tls://b:4333,c,"), ["a:4222", "b:4333", "c:4222"]);
    }

    #[test]
    fn an_invalid_address_is_not_echoed_in_the_error() {
        for urls in [
            "nats://kim:secret@a:4222",
            "nats://:secret@a",
            "nats://a,nats://secret@b",
            "nats://kim:/secret@a",
            "nats://secret#@a",
            "ws://a?token=secret",
            "http://secret",
            "",
            ",",
        ] {
            let refused = servers(urls).unwrap_err();
            assert!(matches!(refused.downcast_ref(), Some(Failure::Usage(_))), "{urls}");
            assert!(!refused.to_string().contains("secret"), "{refused}");
        }
    }
}
