//! The certificates of the NATS servers: one for clients, and one by which the servers admit each other.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use time::Duration;

use crate::base::clock;
use crate::base::outcome::Failure;
use crate::client::seeds::write_private;

/// The authority, the servers' certificate and its key.
pub(super) const FOR_CLIENTS: [&str; 3] = ["ca.crt", "server.crt", "server.key"];
/// A certificate that is its own authority, and its key.
pub(super) const FOR_ROUTES: [&str; 2] = ["routes.crt", "routes.key"];

const VALID_FOR: Duration = Duration::days(3650);

/// Generates each set of files, unless the folder has it: they may come from another authority.
pub(super) fn create(folder: &Path, namespace: &str) -> anyhow::Result<()> {
    write_missing(folder, FOR_CLIENTS, || for_clients(namespace))?;
    write_missing(folder, FOR_ROUTES, for_routes)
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

/// The authority's key is not kept, so it can sign nothing else.
fn for_clients(namespace: &str) -> Result<[String; 3], rcgen::Error> {
    let mut authority = parameters("event mesh NATS authority", Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let signing = KeyPair::generate()?;
    let trusted = authority.self_signed(&signing)?.pem();

    let mut names = ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("nats.{namespace}{suffix}")).to_vec();
    // The last two are for `kubectl port-forward`.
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
    (parameters.not_before, parameters.not_after) = (now - Duration::DAY, now + VALID_FOR);
    Ok(parameters)
}
