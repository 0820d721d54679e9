//! Generates the NATS servers' certificates: one that they present to clients, and one with which they authenticate each other.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use async_nats::rustls::RootCertStore;
use async_nats::rustls::client::WebPkiServerVerifier;
use async_nats::rustls::client::danger::ServerCertVerifier;
use async_nats::rustls::crypto::ring;
use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use async_nats::rustls::sign::CertifiedKey;
use cli_base::outcome::Failure;
use cli_base::{clock, json};
use client::seeds::write_private;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use time::{Duration, OffsetDateTime};

use super::keyring::Place;

/// The CA certificate, the servers' certificate and its key.
pub(super) const FOR_CLIENTS: [&str; 3] = ["ca.crt", "server.crt", "server.key"];
/// A self-signed certificate and its key.
pub(super) const FOR_ROUTES: [&str; 2] = ["routes.crt", "routes.key"];

const VALID_FOR: Duration = Duration::days(3650);

/// Generates each set of files that the folder lacks. Existing files are kept, since they may come from another CA.
pub(super) fn create(folder: &Path, place: &Place) -> anyhow::Result<()> {
    create_for_clients(folder, place)?;
    create_for_routes(folder)
}

pub(super) fn create_for_clients(folder: &Path, place: &Place) -> anyhow::Result<()> {
    write_missing(folder, FOR_CLIENTS, || for_clients(place))
}

pub(super) fn create_for_routes(folder: &Path) -> anyhow::Result<()> {
    write_missing(folder, FOR_ROUTES, for_routes)
}

/// Verifies the servers' certificate as a client will, and that the key belongs to it.
pub(super) fn verify(folder: &Path, place: &Place) -> anyhow::Result<()> {
    let [authority, server, key] = FOR_CLIENTS;
    let name = place.server_name();
    let verified = || -> anyhow::Result<()> {
        #[expect(deprecated, reason = "the other provider is a large C library, and the NATS client uses this one")]
        let provider = Arc::new(ring::default_provider());
        let mut roots = RootCertStore::empty();
        read_pem(folder, authority)?.into_iter().try_for_each(|trusted| roots.add(trusted))?;
        let chain: Vec<CertificateDer<'_>> = read_pem(folder, server)?;
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build()?;
        let now = UnixTime::since_unix_epoch((clock::now().as_offset() - OffsetDateTime::UNIX_EPOCH).unsigned_abs());
        verifier.verify_server_cert(&chain[0], &chain[1..], &ServerName::try_from(name.as_str())?, &[], now)?;
        CertifiedKey::from_der(chain, read_pem(folder, key)?.remove(0), &provider)?;
        Ok(())
    };
    verified().map_err(|error| {
        Failure::usage(format!("the certificate in {} would not work for {name}: {error:#}", folder.display()))
    })
}

/// Reads the blocks of one type from a PEM file, and fails if there are none.
fn read_pem<T: PemObject>(folder: &Path, name: &str) -> anyhow::Result<Vec<T>> {
    let bytes = json::read_bytes(&folder.join(name))?;
    let blocks: Vec<T> =
        T::pem_slice_iter(&envelope::text::plain(&bytes)).collect::<Result<_, _>>().context(name.to_owned())?;
    anyhow::ensure!(!blocks.is_empty(), "{name} has no PEM block of its kind");
    Ok(blocks)
}

fn write_missing<const N: usize>(
    folder: &Path,
    names: [&str; N],
    generate: impl FnOnce() -> Result<[String; N], rcgen::Error>,
) -> anyhow::Result<()> {
    match names.iter().filter(|name| folder.join(name).exists()).count() {
        0 => {
            names.iter().zip(generate()?).try_for_each(|(name, pem)| write_private(&folder.join(name), pem.as_bytes()))
        }
        all if all == N => Ok(()),
        _ => Err(Failure::usage(format!("{} needs all of {}, or none", folder.display(), names.join(", ")))),
    }
}

/// Generates a CA and a server certificate. The CA's key is discarded, so it can sign nothing else.
fn for_clients(place: &Place) -> Result<[String; 3], rcgen::Error> {
    let mut authority = parameters("Sagamesh NATS authority", Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let signing = KeyPair::generate()?;
    let trusted = authority.self_signed(&signing)?.pem();

    let mut names = match &place.host {
        Some(host) => vec![host.clone()],
        None => {
            ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("nats.{}{suffix}", place.nats_namespace)).into()
        }
    };
    // The last two are for a forwarded port.
    names.extend(["nats", "localhost", "127.0.0.1"].map(str::to_owned));
    let mut server = parameters("nats", names)?;
    server.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok([trusted, server.signed_by(&key, &Issuer::new(authority, signing))?.pem(), key.serialize_pem()])
}

fn for_routes() -> Result<[String; 2], rcgen::Error> {
    let key = KeyPair::generate()?;
    Ok([parameters("nats-routes", vec!["*.nats-headless".to_owned()])?.self_signed(&key)?.pem(), key.serialize_pem()])
}

fn parameters(subject: &str, names: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, subject);
    let now = clock::now().as_offset();
    // The cluster's clocks may be behind this machine's.
    parameters.not_before = now - Duration::DAY;
    parameters.not_after = now + VALID_FOR;
    Ok(parameters)
}
