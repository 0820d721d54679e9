//! Loads NATS credentials: a `.creds` file or a bare nkey seed, reread at every connect.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_nats::{Auth, AuthError, ConnectOptions};
use nkeys::KeyPair;

/// Why a credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialsError {
    #[error("read NATS credentials {path}")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("NATS credentials {path} hold neither an nkey seed nor a .creds document")]
    Shape { path: PathBuf },
    #[error("the nkey seed in {path} is damaged")]
    Seed { path: PathBuf, source: nkeys::error::Error },
}

/// The content of a credentials file.
struct Credentials {
    jwt: Option<String>,
    key: KeyPair,
}

/// Options that sign the server's challenge with the key that the file holds at that moment. Checks the file once now, so
/// that a wrong path fails the start instead of the first connect.
pub(crate) fn connect_options(path: &Path) -> Result<ConnectOptions, CredentialsError> {
    read(path)?;
    let path: Arc<Path> = Arc::from(path);
    Ok(ConnectOptions::with_auth_callback(move |nonce| {
        let answer = answer(&path, &nonce);
        std::future::ready(answer)
    }))
}

fn answer(path: &Path, nonce: &[u8]) -> Result<Auth, AuthError> {
    let credentials = read(path).map_err(AuthError::new)?;
    let mut auth = Auth::new();
    auth.signature = Some(credentials.key.sign(nonce).map_err(AuthError::new)?);
    auth.nkey = Some(credentials.key.public_key());
    auth.jwt = credentials.jwt;
    Ok(auth)
}

fn read(path: &Path) -> Result<Credentials, CredentialsError> {
    let text = crate::base::text_file::read(path)
        .map_err(|source| CredentialsError::Read { path: path.to_owned(), source })?;
    let (jwt, seed) =
        nats_rules::jwt_and_seed(&text).ok_or_else(|| CredentialsError::Shape { path: path.to_owned() })?;
    let key = KeyPair::from_seed(seed).map_err(|source| CredentialsError::Seed { path: path.to_owned(), source })?;
    Ok(Credentials { jwt: jwt.map(str::to_owned), key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_a_missing_or_malformed_file() {
        let missing = connect_options(Path::new("/nonexistent/orders.nk")).err().map(|error| error.to_string());
        assert_eq!(missing.as_deref(), Some("read NATS credentials /nonexistent/orders.nk"));
        let shapeless = read(Path::new("/dev/null")).err().map(|error| error.to_string());
        assert_eq!(
            shapeless.as_deref(),
            Some("NATS credentials /dev/null hold neither an nkey seed nor a .creds document")
        );
    }
}
