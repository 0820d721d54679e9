//! A service's credentials as files, laid out and replaced as in a Kubernetes Secret volume.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, anyhow};
use sagamesh_testkit::{Signed, TlsFiles};
use tempfile::TempDir;

use super::replica::Environment;

/// The symlink to the current version of the files. Every key links through it, so that all keys change atomically.
const CURRENT: &str = "..data";

/// A mounted Secret.
#[derive(Debug)]
pub struct Secret {
    directory: TempDir,
    version: AtomicU32,
}

/// The Secrets of one service, under the keys that the charts mount.
#[derive(Debug)]
pub struct Secrets {
    /// `nats.creds`: an NKey seed.
    pub nats: Secret,
    /// `tls.crt` and `tls.key`: the client certificate for NATS.
    pub nats_client: Secret,
    /// `tls.crt` and `tls.key`: the client certificate for the database.
    pub database_client: Secret,
    nats_authority: Secret,
    database_authority: Secret,
}

impl Secret {
    fn mount(files: &[(&str, &str)]) -> Result<Secret> {
        let secret = Secret { directory: sagamesh_testkit::scratch::dir("secret")?, version: AtomicU32::new(0) };
        secret.replace(files)?;
        for (key, _) in files {
            symlink(Path::new(CURRENT).join(key), secret.file(key))?;
        }
        Ok(secret)
    }

    /// The path of a key. It does not change when the files are replaced.
    pub fn file(&self, key: &str) -> PathBuf {
        self.directory.path().join(key)
    }

    /// Replaces all files atomically.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn replace(&self, files: &[(&str, &str)]) -> Result<()> {
        let name = format!("..{}", self.version.fetch_add(1, Ordering::Relaxed));
        let version = self.file(&name);
        fs::create_dir(&version)?;
        for (key, text) in files {
            fs::write(version.join(key), text)?;
        }
        let next = self.file("..data_tmp");
        symlink(&name, &next)?;
        Ok(fs::rename(next, self.file(CURRENT))?)
    }

    /// Replaces the certificate and its key.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn renew(&self, signed: &Signed) -> Result<()> {
        self.replace(&[("tls.crt", &signed.certificate), ("tls.key", &signed.key)])
    }

    fn certificate(service: &str, files: &TlsFiles) -> Result<Secret> {
        let signed = files.sign(service)?;
        Secret::mount(&[("tls.crt", &signed.certificate), ("tls.key", &signed.key)])
    }

    fn authority(files: &TlsFiles) -> Result<Secret> {
        Secret::mount(&[("ca.crt", &fs::read_to_string(&files.authority)?)])
    }
}

impl Secrets {
    pub(super) fn of(
        service: &str,
        seed: &Path,
        nats: Option<&TlsFiles>,
        database: Option<&TlsFiles>,
    ) -> Result<Secrets> {
        let (nats, database) = nats.zip(database).ok_or_else(|| anyhow!("the servers were started without TLS"))?;
        Ok(Secrets {
            nats: Secret::mount(&[("nats.creds", &fs::read_to_string(seed)?)])?,
            nats_client: Secret::certificate(service, nats)?,
            database_client: Secret::certificate(service, database)?,
            nats_authority: Secret::authority(nats)?,
            database_authority: Secret::authority(database)?,
        })
    }

    /// The environment variables for these files, as the Helm charts set them.
    pub(super) fn environment(&self) -> Environment {
        let files = [
            ("MESH_NATS_CREDS", self.nats.file("nats.creds")),
            ("MESH_NATS_CA", self.nats_authority.file("ca.crt")),
            ("MESH_NATS_CERT", self.nats_client.file("tls.crt")),
            ("MESH_NATS_KEY", self.nats_client.file("tls.key")),
            ("PGSSLROOTCERT", self.database_authority.file("ca.crt")),
            ("PGSSLCERT", self.database_client.file("tls.crt")),
            ("PGSSLKEY", self.database_client.file("tls.key")),
        ];
        let mut environment = files.map(|(name, file)| (name.to_owned(), file.display().to_string())).to_vec();
        environment.push(("PGSSLMODE".to_owned(), "verify-full".to_owned()));
        environment
    }
}
