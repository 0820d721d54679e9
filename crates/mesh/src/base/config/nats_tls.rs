//! The TLS settings for NATS.

use std::path::PathBuf;

use super::findings::{Findings, given};
use crate::base::secret_file;

/// The flags and variables for TLS with NATS, unchecked.
#[derive(Clone, Default, clap::Args)]
pub struct NatsTlsArguments {
    /// CA certificates for verifying NATS servers, as a PEM file [default: those of the system]
    #[arg(long, env = "MESH_NATS_CA", value_name = "FILE", global = true)]
    pub nats_ca: Option<String>,

    /// Client certificate for NATS servers that require one, as a PEM file
    #[arg(long, env = "MESH_NATS_CERT", value_name = "FILE", global = true)]
    pub nats_cert: Option<String>,

    /// Private key of the client certificate, as a PEM file
    #[arg(long, env = "MESH_NATS_KEY", value_name = "FILE", global = true)]
    pub nats_key: Option<String>,
}

/// The TLS files for NATS. They are read at every connect, so that rotated files take effect.
///
/// A path of the form `env:NAME` stands for that variable. With any such path, all are read only at the start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NatsTls {
    /// The CA certificates for verifying servers, instead of the system's.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub client: Option<(PathBuf, PathBuf)>,
}

impl NatsTls {
    /// Whether any TLS file is configured. If so, a connection without TLS is refused.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        *self != Self::default()
    }

    /// Checks that the NATS client can read each file.
    ///
    /// # Errors
    /// When a file is unreadable, or is not plain UTF-8. The error names it.
    pub fn check(&self) -> std::io::Result<()> {
        for path in self.paths() {
            let shown = secret_file::shown(path).display();
            secret_file::read_file_or_variable(path)
                .map_err(|error| std::io::Error::other(format!("cannot read {shown}: {error}")))?;
        }
        Ok(())
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.ca.iter().chain(self.client.iter().flat_map(|(certificate, key)| [certificate, key]))
    }
}

impl NatsTlsArguments {
    pub(super) fn read(&self, found: &mut Findings) -> NatsTls {
        let ca = found.file("MESH_NATS_CA", self.nats_ca.as_deref());
        let certificate = found.file("MESH_NATS_CERT", self.nats_cert.as_deref());
        let key = found.file("MESH_NATS_KEY", self.nats_key.as_deref());
        match (given(self.nats_cert.as_deref()), given(self.nats_key.as_deref())) {
            (Some(_), None) => found.add("MESH_NATS_KEY", None, "is required beside MESH_NATS_CERT"),
            (None, Some(_)) => found.add("MESH_NATS_CERT", None, "is required beside MESH_NATS_KEY"),
            _ => {}
        }
        NatsTls { ca, client: certificate.zip(key) }
    }
}
