//! Reads when the certificates of the connection to NATS expire.
//!
//! The NATS client does not expose a server's certificates, and keeps its connection when the server gets new ones. So this
//! module asks for a handshake of its own.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use async_nats::ServerAddr;
use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use futures_util::future::join_all;
use time::OffsetDateTime;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::tls::read_pem;
use super::{Broker, ROUND_TRIP_TIMEOUT, servers};
use crate::base::config::NatsTls;
use crate::base::metrics;

const MEASURE_EVERY: Duration = Duration::from_secs(300);

/// When the certificates are measured next.
#[derive(Debug, Default)]
pub(super) struct Schedule(Mutex<Option<Instant>>);

impl Broker {
    /// Sets the expiry gauges, if the connection uses TLS and they are due.
    pub(crate) async fn measure_certificates(&self) {
        let mut due = self.certificates.0.lock().await;
        if due.is_some_and(|due| Instant::now() < due) {
            return;
        }
        *due = Some(Instant::now() + MEASURE_EVERY);
        if !self.options.tls.is_wanted() && !self.connection().client.server_info().tls_required {
            return;
        }
        match self.options.tls.expiries(&self.options.url, ROUND_TRIP_TIMEOUT).await {
            Ok(expiries) => expiries.into_iter().for_each(|(name, at)| metrics::certificate_expiry(name, at)),
            Err(error) => tracing::warn!(%error, "cannot read when the certificates of NATS expire"),
        }
    }
}

impl NatsTls {
    /// The earliest expiry of each kind of certificate in a connection to these comma-separated servers: `server` for the chain
    /// that a server presents, `authority` for its issuer in the CA file, and `client`. Servers that do not complete a handshake
    /// `within` this time are left out, and so are WebSocket addresses.
    ///
    /// # Errors
    /// When every handshake fails, or a file cannot be read.
    pub async fn expiries(&self, urls: &str, within: Duration) -> io::Result<BTreeMap<&'static str, OffsetDateTime>> {
        let mut servers = servers(urls).map_err(io::Error::other)?;
        servers.retain(|server| !server.is_websocket());
        let handshakes = servers.iter().map(|server| async move { timeout(within, self.chain_of(server)).await? });
        let mut chains: Vec<io::Result<Vec<Certificate>>> = join_all(handshakes).await;
        if chains.iter().any(Result::is_ok) {
            chains.retain(Result::is_ok);
        }
        let authorities = self.ca.as_deref().map(Certificate::read_all).transpose()?.unwrap_or_default();
        let client = self.client.as_ref().map(|(file, _)| Certificate::read_all(file)).transpose()?;

        let mut expiries = BTreeMap::new();
        let mut record = |name, at: OffsetDateTime| {
            expiries.entry(name).and_modify(|first: &mut OffsetDateTime| *first = at.min(*first)).or_insert(at);
        };
        client.iter().flatten().for_each(|certificate| record("client", certificate.expires));
        for chain in chains {
            let chain = chain?;
            chain.iter().for_each(|certificate| record("server", certificate.expires));
            // A bundle may hold unrelated authorities, and during a renewal two of one name.
            let issuers = authorities.iter().filter(|ca| chain.iter().any(|issued| issued.issuer == ca.subject));
            if let Some(at) = issuers.map(|ca| ca.expires).max() {
                record("authority", at);
            }
        }
        Ok(expiries)
    }

    /// The verified certificates that a server presents.
    async fn chain_of(&self, server: &ServerAddr) -> io::Result<Vec<Certificate>> {
        let presented = self.handshake(server).await?.certificates?;
        Ok(presented.iter().filter_map(|certificate| Certificate::parse(certificate)).collect())
    }
}

/// The fields of an X.509 certificate that are needed here.
struct Certificate {
    issuer: Vec<u8>,
    subject: Vec<u8>,
    expires: OffsetDateTime,
}

impl Certificate {
    fn read_all(file: &Path) -> io::Result<Vec<Self>> {
        Ok(read_pem(file)?.iter().filter_map(|certificate| Self::parse(certificate)).collect())
    }

    /// Follows RFC 5280, section 4.1.
    fn parse(der: &[u8]) -> Option<Self> {
        let signed = *fields(AnyRef::from_der(der).ok()?)?.first()?;
        let mut signed = fields(signed)?;
        // Drops the version, which is optional, and the extensions.
        signed.retain(|field| !field.tag().is_context_specific());
        let [_serial, _algorithm, issuer, validity, subject, ..] = signed[..] else { return None };
        let not_after = *fields(validity)?.get(1)?;
        let since_epoch = match not_after.tag() {
            Tag::UtcTime => not_after.decode_as::<UtcTime>().ok()?.to_unix_duration(),
            _ => not_after.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
        };
        let expires = OffsetDateTime::UNIX_EPOCH.checked_add(since_epoch.try_into().ok()?)?;
        Some(Self { issuer: issuer.value().to_vec(), subject: subject.value().to_vec(), expires })
    }
}

fn fields(sequence: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(sequence.value()).ok()?;
    std::iter::from_fn(|| (!reader.is_finished()).then(|| reader.decode().ok())).collect()
}
