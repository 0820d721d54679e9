//! Derives the TLS mode from a mail server's URL.

use std::net::IpAddr;

use anyhow::{Context, bail, ensure};
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::{SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT};
use url::Url;

/// The default port and the TLS mode for a URL with the parameters `tls` and `ca`. A password leaves this machine only over
/// verified TLS, unless `tls=off` is given.
pub(super) fn of(url: &Url, host: &str) -> anyhow::Result<(u16, Tls)> {
    let mut wanted = None;
    let mut authorities = None;
    for (name, value) in url.query_pairs() {
        match &*name {
            "tls" => wanted = Some(value),
            "ca" => authorities = Some(read_authorities(&value)?),
            // Do not print the name: it may be the rest of a password that contains a `?`.
            _ => bail!("its only parameters are `tls` and `ca`"),
        }
    }
    let mut parameters = TlsParameters::builder(host.to_owned());
    let names_authorities = authorities.is_some();
    if let Some(authorities) = authorities {
        parameters = parameters.certificate_store(CertificateStore::None).add_root_certificate(authorities);
    }
    let has_secret = url.password().is_some() && !is_loopback(host);
    Ok(match (url.scheme(), wanted.as_deref()) {
        ("smtps", None | Some("required" | "opportunistic")) => (SUBMISSIONS_PORT, Tls::Wrapper(parameters.build()?)),
        ("smtps", Some(_)) => bail!("smtps:// always has TLS"),
        ("smtp", Some("off")) if names_authorities => bail!("`ca` does not go with tls=off"),
        ("smtp", Some("off")) => (SMTP_PORT, Tls::None),
        ("smtp", None) if has_secret || names_authorities => (SMTP_PORT, Tls::Required(parameters.build()?)),
        // Such relays mostly use self-signed certificates, and an attacker who could forge one could also strip STARTTLS (RFC
        // 7435).
        ("smtp", None) => (SMTP_PORT, Tls::Opportunistic(parameters.dangerous_accept_invalid_certs(true).build()?)),
        ("smtp", Some("opportunistic")) if !has_secret => (SUBMISSION_PORT, Tls::Opportunistic(parameters.build()?)),
        ("smtp", Some("required" | "opportunistic")) => (SUBMISSION_PORT, Tls::Required(parameters.build()?)),
        ("smtp", Some(_)) => bail!("`tls` is `required`, `opportunistic` or `off`"),
        _ => bail!("it begins with neither smtp:// nor smtps://"),
    })
}

fn read_authorities(path: &str) -> anyhow::Result<Certificate> {
    let pem = std::fs::read_to_string(path).map_err(|error| anyhow::anyhow!("`ca` names {path}: {error}"))?;
    ensure!(
        pem.lines().any(|line| line.starts_with("-----BEGIN CERTIFICATE")),
        "`ca` names {path}, which holds no certificate in PEM, as UTF-8 without a byte order mark"
    );
    Certificate::from_pem(pem.as_bytes()).with_context(|| format!("`ca` names {path}, whose PEM cannot be read"))
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}
