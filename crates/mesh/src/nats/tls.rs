//! Sets up TLS for NATS, and finds out when a server expects the handshake.
//!
//! A server usually sends `INFO` first. One with `handshake_first` sends nothing before the handshake, and the NATS client has to
//! be told which kind it meets. So this module makes a handshake of its own, and closes the connection without logging in.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_nats::rustls::crypto::ring;
use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use async_nats::rustls::{self, ClientConfig, RootCertStore};
use async_nats::{ConnectOptions, ServerAddr};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{ACK_TIMEOUT, CredentialsError, servers};
use crate::base::config::NatsTls;
use crate::base::secret_file;

/// How long a server may be silent before the handshake is tried first. A server that was only slow is asked again.
const INFO_WITHIN: Duration = Duration::from_millis(250);
/// The longest `INFO` line that is read before the handshake.
const INFO_BYTES_MAX: u64 = 1 << 20;

/// A server's answer.
pub(super) struct Handshake {
    is_first: bool,
    /// Its verified certificates.
    pub(super) certificates: io::Result<Vec<CertificateDer<'static>>>,
}

impl NatsTls {
    /// Adds these settings to a client's options.
    ///
    /// # Errors
    /// When a certificate or a key in a variable cannot be used.
    #[doc(hidden)]
    pub fn secure(&self, mut options: ConnectOptions, is_first: bool) -> Result<ConnectOptions, CredentialsError> {
        // If TLS files are configured, a typo in the URL must not result in a plaintext connection.
        options = if is_first { options.tls_first() } else { options.require_tls(self.is_wanted()) };
        // The client takes only files, which it reads again at every connect.
        if let Some(path) = self.paths().find(|path| secret_file::variable(path).is_some()) {
            let config =
                self.client_config().map_err(|source| CredentialsError::Read { path: path.clone(), source })?;
            return Ok(options.tls_client_config(config));
        }
        if let Some(authorities) = &self.ca {
            options = options.add_root_certificates(authorities.clone());
        }
        if let Some((certificate, key)) = &self.client {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        Ok(options)
    }

    /// Whether the first of these comma-separated servers to answer has `handshake_first`. `None` if none answers, or if neither
    /// these settings nor an address ask for TLS.
    #[doc(hidden)]
    pub async fn comes_first(&self, urls: &str) -> Option<bool> {
        let mut servers = servers(urls).ok()?;
        servers.retain(|server| !server.is_websocket() && (self.is_wanted() || server.tls_required()));
        let mut handshakes = FuturesUnordered::new();
        for server in &servers {
            handshakes.push(timeout(ACK_TIMEOUT, self.handshake(server)));
        }
        while let Some(answer) = handshakes.next().await {
            if let Ok(Ok(handshake)) = answer {
                return Some(handshake.is_first);
            }
        }
        None
    }

    pub(super) async fn handshake(&self, server: &ServerAddr) -> io::Result<Handshake> {
        let mut socket = TcpStream::connect((server.host(), server.port())).await?;
        if timeout(INFO_WITHIN, socket.peek(&mut [0])).await.is_err() {
            let certificates = self.certificates_over(socket, server).await;
            // An `INFO` that comes late is no valid message of TLS.
            let speaks_tls = |error| error_of(error).is_some_and(|it| !matches!(it, rustls::Error::InvalidMessage(_)));
            if certificates.as_ref().err().is_none_or(speaks_tls) {
                return Ok(Handshake { is_first: true, certificates });
            }
            socket = TcpStream::connect((server.host(), server.port())).await?;
        }
        if BufReader::new((&mut socket).take(INFO_BYTES_MAX)).read_until(b'\n', &mut Vec::new()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Handshake { is_first: false, certificates: self.certificates_over(socket, server).await })
    }

    async fn certificates_over(
        &self,
        socket: TcpStream,
        server: &ServerAddr,
    ) -> io::Result<Vec<CertificateDer<'static>>> {
        let name = ServerName::try_from(server.host().to_owned()).map_err(io::Error::other)?;
        let mut secured = TlsConnector::from(Arc::new(self.client_config()?)).connect(name, socket).await?;
        let presented = secured.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        // The certificates were read, so a failed shutdown does not matter.
        let _ = secured.shutdown().await;
        Ok(presented)
    }

    /// Trusts and presents the same certificates as the NATS client.
    fn client_config(&self) -> io::Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca {
            Some(file) => read_pem(file)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        #[expect(deprecated, reason = "the other provider is a large C library, and the NATS client uses this one")]
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots);
        let Some((certificate, key_file)) = &self.client else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(secret_file::read_file_or_variable(key_file)?.as_bytes());
        let key = key.map_err(|_| io::Error::other(format!("{} holds no key in PEM", key_file.display())))?;
        builder.with_client_auth_cert(read_pem(certificate)?, key).map_err(io::Error::other)
    }
}

/// The error of TLS that has ended a connection, if any.
pub(super) fn error_of(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

pub(super) fn read_pem(file: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let text = secret_file::read_file_or_variable(file)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(io::Error::other(format!("{} holds no certificate in PEM", file.display()))),
    }
}
