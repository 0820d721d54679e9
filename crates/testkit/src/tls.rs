//! Certificates for a throwaway server, signed by a CA that lives as long as the test.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};

use crate::error::{Error, Result};

/// PEM files for a client of a server with mutual TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The authority that signed both sides.
    pub authority: PathBuf,
    /// A certificate that the server admits.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    pub(crate) server_certificate: PathBuf,
    pub(crate) server_key: PathBuf,
    authority_key: PathBuf,
}

/// A certificate and its key, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Signed {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl TlsFiles {
    /// Makes an authority, a certificate for a server on 127.0.0.1, alias localhost, and one for a client, as files of
    /// `directory`.
    pub(crate) fn make(directory: &Path) -> Result<TlsFiles> {
        fs::create_dir_all(directory).map_err(Error::io(format!("make {}", directory.display())))?;
        let file = |name: &str| directory.join(name);
        let files = TlsFiles {
            authority: file("authority.pem"),
            certificate: file("client.pem"),
            key: file("client.key"),
            server_certificate: file("server.pem"),
            server_key: file("server.key"),
            authority_key: file("authority.key"),
        };
        let key = made(KeyPair::generate())?;
        write(&files.authority_key, &key.serialize_pem())?;
        write(&files.authority, &made(authority().self_signed(&key))?.pem())?;
        let server = files.sign_for(&[&Ipv4Addr::LOCALHOST.to_string(), "localhost"])?;
        write(&files.server_certificate, &server.certificate)?;
        write(&files.server_key, &server.key)?;
        let client = files.sign("client")?;
        write(&files.certificate, &client.certificate)?;
        write(&files.key, &client.key)?;
        Ok(files)
    }

    /// Signs another certificate, with a key of its own, for a name or an address.
    ///
    /// # Errors
    /// [`Error::Io`] when the key of the authority cannot be read.
    pub fn sign(&self, subject: &str) -> Result<Signed> {
        self.sign_for(&[subject])
    }

    /// Signs a certificate for several names, of which the first is the subject.
    fn sign_for(&self, names: &[&str]) -> Result<Signed> {
        let own = fs::read_to_string(&self.authority_key).map_err(Error::io("read the key of the authority"))?;
        let issuer = Issuer::new(authority(), made(KeyPair::from_pem(&own))?);
        let key = made(KeyPair::generate())?;
        let all: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = made(CertificateParams::new(all))?;
        params.distinguished_name = named(names.first().copied().unwrap_or_default());
        let certificate = made(params.signed_by(&key, &issuer))?.pem();
        Ok(Signed { certificate, key: key.serialize_pem() })
    }
}

impl std::fmt::Debug for Signed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signed").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

fn authority() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name = named("testkit");
    params
}

/// A distinguished name. Each certificate needs its own: one with its CA's name would look self-signed.
fn named(name: &str) -> DistinguishedName {
    let mut named = DistinguishedName::new();
    named.push(DnType::CommonName, name);
    named
}

fn made<T>(outcome: Result<T, rcgen::Error>) -> Result<T> {
    outcome.map_err(|error| Error::Unusable(format!("no certificate can be made: {error}")))
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).map_err(Error::io(format!("write {}", path.display())))
}
