//! TLS configuration for PEM files with a byte order mark, which the NATS client cannot parse.
//!
//! The client reuses a custom configuration for all its connects. The files are therefore read in each handshake, so that
//! rotation works as it does without a mark.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_nats::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use async_nats::rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use async_nats::rustls::crypto::{self, CryptoProvider, ring};
use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use async_nats::rustls::sign::CertifiedKey;
use async_nats::rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::base::config::NatsTls;
use crate::base::text_file;

impl NatsTls {
    /// A configuration for the NATS client when one of the files has a byte order mark; `None` when it can read them itself.
    #[doc(hidden)]
    pub fn for_marked_files(&self) -> Option<ClientConfig> {
        let mut paths = self.ca.iter().chain(self.client.iter().flat_map(|(certificate, key)| [certificate, key]));
        paths.find_map(|path| text_file::read_if_marked(path))?;
        self.client_config()
    }

    /// A configuration that reads the files in each handshake.
    pub(super) fn client_config(&self) -> Option<ClientConfig> {
        let provider = Arc::new(ring::default_provider());
        let files =
            Arc::new(Files { ca: self.ca.clone(), client: self.client.clone(), provider: Arc::clone(&provider) });
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().ok()?;
        Some(builder.dangerous().with_custom_certificate_verifier(files.clone()).with_client_cert_resolver(files))
    }
}

#[derive(Debug)]
struct Files {
    ca: Option<PathBuf>,
    client: Option<(PathBuf, PathBuf)>,
    provider: Arc<CryptoProvider>,
}

/// Everything of one kind in a PEM file.
pub(super) fn read<T: PemObject>(path: &Path) -> Result<Vec<T>, Error> {
    let unreadable = |error: &dyn std::fmt::Display| Error::General(format!("{}: {error}", path.display()));
    let text = text_file::read(path).map_err(|error| unreadable(&error))?;
    T::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|error| unreadable(&error))
}

impl ServerCertVerifier for Files {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca {
            Some(path) => read(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&self.provider)).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl ResolvesClientCert for Files {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let (certificate, key) = self.client.as_ref()?;
        let certified = read::<PrivateKeyDer<'_>>(key).and_then(|keys| {
            let key = keys.into_iter().next().ok_or_else(|| Error::General(format!("{}: no key", key.display())))?;
            CertifiedKey::from_der(read(certificate)?, key, &self.provider)
        });
        certified
            .inspect_err(|error| tracing::warn!(%error, "the client certificate for NATS cannot be loaded"))
            .ok()
            .map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        self.client.is_some()
    }
}
