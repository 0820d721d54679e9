//! Chooses the TLS mode for the database. It is never weaker than libpq's for the same parameters.
//!
//! sqlx trusts the public CAs in addition to the given CA file, so without a host name check any public certificate would pass.
//! Wherever libpq verifies the server at all, the host name is therefore verified too.

use std::path::{Path, PathBuf};

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::parameters::{Given, Parameters};
use super::{Environment, Unusable};
use crate::base::config::may_hold_secret;
use crate::base::secret_file;

const VERIFIED: &str = "is taken as sslmode=verify-full: the server's certificate has to be valid and name the host";
const NOT_PLAIN: &str = "the file is not in the PEM format, as UTF-8 without a byte order mark";

/// How a connection is protected.
#[derive(Clone)]
pub(super) struct Tls {
    mode: PgSslMode,
    authority: Option<Pem>,
    /// Certificate and key.
    client: Option<(Pem, Pem)>,
}

#[derive(Clone)]
enum Pem {
    File(PathBuf),
    /// sqlx lets a variable hold the content in place of a path.
    Inline(String),
}

impl Tls {
    pub(super) fn of(
        parameters: &mut Parameters,
        is_socket: bool,
        environment: Environment<'_>,
    ) -> Result<Self, Unusable> {
        let asked = asked_mode(parameters)?;
        let binds = binds_channel(parameters)?;
        let is_off = is_socket || matches!(asked, Some(PgSslMode::Disable));
        if let (Some(by), true) = (binds, is_off) {
            return Err(Unusable::about(by, "`require` needs TLS, which sslmode=disable and a socket do not have"));
        }
        if is_off {
            return Ok(Self { mode: PgSslMode::Disable, authority: None, client: None });
        }
        let named = parameters.get("sslrootcert");
        let is_system = named.is_some_and(|given| given.value == "system");
        let authority = match named {
            Some(_) if is_system => None,
            Some(given) => Some(Pem::of(given)?),
            None => default_authority(environment)?,
        };
        let is_named = named.is_some();
        let (mode, warning) = match (asked, binds) {
            (Some(PgSslMode::VerifyFull), None) => (PgSslMode::VerifyFull, None),
            (_, Some(by)) => (PgSslMode::VerifyFull, Some(format!("{by}=require is not supported, and {VERIFIED}"))),
            _ if is_system => (PgSslMode::VerifyFull, None),
            (Some(PgSslMode::VerifyCa), _) => (PgSslMode::VerifyFull, Some(format!("sslmode=verify-ca {VERIFIED}"))),
            (Some(PgSslMode::Require), _) if authority.is_some() => {
                (PgSslMode::VerifyFull, Some(format!("sslmode=require with a CA file {VERIFIED}")))
            }
            (Some(PgSslMode::Require), _) => (PgSslMode::Require, None),
            // With `allow`, sqlx would never try TLS.
            _ => {
                let unused = "sslrootcert has no effect and TLS is optional: set sslmode=verify-full";
                (PgSslMode::Prefer, is_named.then(|| unused.to_owned()))
            }
        };
        parameters.warnings.extend(warning);
        Ok(Self { mode, authority, client: client(parameters)? })
    }

    /// Applies all TLS settings, overriding those that sqlx read from the environment.
    pub(super) fn apply(&self, options: PgConnectOptions) -> PgConnectOptions {
        let options = options.ssl_mode(self.mode);
        let options = match self.authority.clone().unwrap_or(Pem::Inline(String::new())) {
            Pem::File(path) => options.ssl_root_cert(path),
            Pem::Inline(text) => options.ssl_root_cert_from_pem(text.into_bytes()),
        };
        let Some((certificate, key)) = &self.client else { return options };
        let options = match certificate {
            Pem::File(path) => options.ssl_client_cert(path),
            Pem::Inline(text) => options.ssl_client_cert_from_pem(text),
        };
        match key {
            Pem::File(path) => options.ssl_client_key(path),
            Pem::Inline(text) => options.ssl_client_key_from_pem(text),
        }
    }
}

/// `ssl=true` and `requiressl=1` raise a weaker mode to `require`, and lower none.
fn asked_mode(parameters: &Parameters) -> Result<Option<PgSslMode>, Unusable> {
    let modes = "expected disable, allow, prefer, require, verify-ca or verify-full";
    let parse = |given: &Given| given.value.parse().map_err(|_| Unusable::about(given.by, modes));
    let mut mode = parameters.get("sslmode").map(parse).transpose()?;
    for Given { by, value } in ["ssl", "requiressl"].into_iter().filter_map(|name| parameters.get(name)) {
        match value.to_ascii_lowercase().as_str() {
            "true" | "1" | "require" if matches!(mode, Some(PgSslMode::VerifyCa | PgSslMode::VerifyFull)) => {}
            "true" | "1" | "require" => mode = Some(PgSslMode::Require),
            "false" | "0" => {}
            _ => return Err(Unusable::about(*by, "expected true or false; sslmode says more")),
        }
    }
    Ok(mode)
}

/// Returns the setting that requires channel binding, if any. Binding authenticates the server, as a verified certificate does.
fn binds_channel(parameters: &Parameters) -> Result<Option<&'static str>, Unusable> {
    let Some(Given { by, value }) = parameters.get("channel_binding") else { return Ok(None) };
    match value.as_str() {
        "require" => Ok(Some(by)),
        "prefer" | "disable" => Ok(None),
        _ => Err(Unusable::about(*by, "expected disable, prefer or require")),
    }
}

/// libpq verifies the server by this file when it exists.
fn default_authority(environment: Environment<'_>) -> Result<Option<Pem>, Unusable> {
    let Some(home) = environment("HOME") else { return Ok(None) };
    let path = Path::new(&home).join(".postgresql/root.crt");
    match secret_file::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            Err(Unusable::about(path.display().to_string(), NOT_PLAIN))
        }
        _ => Ok(path.is_file().then_some(Pem::File(path))),
    }
}

fn client(parameters: &Parameters) -> Result<Option<(Pem, Pem)>, Unusable> {
    match (parameters.get("sslcert"), parameters.get("sslkey")) {
        (Some(certificate), Some(key)) => Ok(Some((Pem::of(certificate)?, Pem::of(key)?))),
        (Some(alone), None) | (None, Some(alone)) => Err(Unusable::about(alone.by, "sslcert and sslkey go together")),
        (None, None) => Ok(None),
    }
}

impl Pem {
    fn of(Given { by, value }: &Given) -> Result<Self, Unusable> {
        if value.contains("-----BEGIN") {
            return Ok(Self::Inline(value.trim_start_matches('\u{feff}').to_owned()));
        }
        let why = match secret_file::read(value) {
            Ok(text) if text.contains("-----BEGIN") => return Ok(Self::File(value.into())),
            Ok(_) => "the file is not in the PEM format",
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => NOT_PLAIN,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => "the file does not exist",
            Err(_) => "the file cannot be read",
        };
        let about = if may_hold_secret(value) { (*by).to_owned() } else { format!("{by}={value:?}") };
        Err(Unusable::about(about, why))
    }
}
