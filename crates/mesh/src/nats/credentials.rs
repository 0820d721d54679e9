//! Loads NATS credentials from a file: a `.creds` document, a bare nkey seed, a user with a password, or a token.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_nats::{Auth, AuthError, ConnectOptions};
use nkeys::KeyPair;
use serde::Deserialize;

use crate::base::secret_file;

/// Why a credentials file cannot be used. The text never holds a part of the file.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file is missing, or is no text.
    #[error("read NATS credentials {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file has none of the known forms.
    #[error(
        "NATS credentials {0} hold neither an nkey seed nor a .creds document, nor JSON with a `user` and a `password`, \
         or with a `token`"
    )]
    Shape(PathBuf),
    /// The file begins like JSON, and is not the expected JSON.
    #[error("NATS credentials {path} hold invalid JSON: {cause}")]
    Json {
        /// The file.
        path: PathBuf,
        /// What is wrong, with its line and column.
        cause: String,
    },
    /// The seed's length or checksum is wrong.
    #[error("the nkey seed in {0} is damaged")]
    Seed(PathBuf, #[source] nkeys::error::Error),
}

/// The content of a credentials file. Its `Debug` output hides it.
pub struct Credentials(Login);

enum Login {
    Key { jwt: Option<String>, key: Box<KeyPair> },
    Password { user: String, password: String },
    Token(String),
}

/// The keys are those of a context of the `nats` command line, so such a file works as it is. It has empty values for unused keys.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Secrets {
    user: String,
    password: String,
    token: String,
}

impl Credentials {
    /// Reads a file of any form, or with `env:NAME` that variable.
    ///
    /// # Errors
    /// See [`CredentialsError`].
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        let text = secret_file::read_file_or_variable(path)
            .map_err(|source| CredentialsError::Read { path: secret_file::shown(path).to_owned(), source })?;
        if let Some((jwt, seed)) = protocol::nats::jwt_and_seed(&text) {
            let key = KeyPair::from_seed(seed).map_err(|source| CredentialsError::Seed(path.to_owned(), source))?;
            return Ok(Self(Login::Key { jwt: jwt.map(str::to_owned), key: Box::new(key) }));
        }
        if !text.trim_start().starts_with('{') {
            return Err(CredentialsError::Shape(path.to_owned()));
        }
        let Secrets { user, password, token } = serde_json::from_str(&text)
            .map_err(|error| CredentialsError::Json { path: path.to_owned(), cause: without_content(&error) })?;
        if !user.is_empty() && !password.is_empty() {
            Ok(Self(Login::Password { user, password }))
        } else if !token.is_empty() {
            Ok(Self(Login::Token(token)))
        } else {
            Err(CredentialsError::Shape(path.to_owned()))
        }
    }

    /// The public key, unless the file has a password or a token.
    #[must_use]
    pub fn public_key(&self) -> Option<String> {
        let Login::Key { key, .. } = &self.0 else { return None };
        Some(key.public_key())
    }

    /// Whether the file has a token, which a server shares among all its clients.
    #[must_use]
    pub fn is_token(&self) -> bool {
        matches!(self.0, Login::Token(_))
    }

    /// Answers a server's challenge.
    ///
    /// # Errors
    /// When the key cannot sign.
    pub fn answer(&self, nonce: &[u8]) -> Result<Auth, AuthError> {
        let mut auth = Auth::new();
        match &self.0 {
            Login::Key { jwt, key } => {
                auth.signature = Some(key.sign(nonce).map_err(AuthError::new)?);
                auth.nkey = Some(key.public_key());
                auth.jwt.clone_from(jwt);
            }
            Login::Password { user, password } => {
                auth.username = Some(user.clone());
                auth.password = Some(password.clone());
            }
            Login::Token(token) => auth.token = Some(token.clone()),
        }
        Ok(auth)
    }
}

/// The message of a syntax error is a fixed text with a position. That of a wrong value would quote the value.
fn without_content(error: &serde_json::Error) -> String {
    if !error.is_data() {
        return error.to_string();
    }
    format!(
        "`user`, `password` or `token` is repeated or is not a string at line {} column {}",
        error.line(),
        error.column()
    )
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// Options that log in with what the file holds at each connect. Checks the file once now, so that a wrong path fails the start
/// instead of the first connect.
pub(crate) fn connect_options(path: &Path) -> Result<ConnectOptions, CredentialsError> {
    Credentials::read(path)?;
    let path: Arc<Path> = Arc::from(path);
    Ok(ConnectOptions::with_auth_callback(move |nonce| {
        let credentials = Credentials::read(&path).map_err(AuthError::new);
        std::future::ready(credentials.and_then(|credentials| credentials.answer(&nonce)))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Credentials, CredentialsError> {
        let folder = sagamesh_testkit::scratch::dir("credentials").unwrap();
        let file = folder.path().join("login");
        std::fs::write(&file, text).unwrap();
        Credentials::read(&file)
    }

    #[test]
    fn each_form_is_read_with_crlf_and_refused_with_a_byte_order_mark() {
        let saved = |text: &str| read(&format!("{text}\r\n")).unwrap().answer(b"nonce").unwrap();
        let pair = KeyPair::new_user();
        assert_eq!(saved(&pair.seed().unwrap()).nkey, Some(pair.public_key()));
        let context = saved(r#"{"url": "nats://x", "token": "", "user": "ann", "password": "p\"w"}"#);
        assert_eq!((context.username.as_deref(), context.password.as_deref()), (Some("ann"), Some("p\"w")));
        assert_eq!(saved(r#"{"token": "t"}"#).token.as_deref(), Some("t"));
        let marked = read(&format!("\u{feff}{}", pair.seed().unwrap())).err().unwrap();
        assert!(format!("{:#}", anyhow::Error::from(marked)).ends_with("save it as UTF-8 without a byte order mark"));
    }

    #[test]
    fn an_error_names_the_file_and_quotes_nothing_of_it() {
        let missing = connect_options(Path::new("/nonexistent/orders.nk")).unwrap_err();
        assert_eq!(missing.to_string(), "read NATS credentials /nonexistent/orders.nk");
        let misplaced = anyhow::Error::from(connect_options(Path::new(r#"{"token": "hunter2"}"#)).unwrap_err());
        let misplaced = format!("{misplaced:#}");
        assert!(misplaced.contains("env:NAME") && !misplaced.contains("hunter2"), "{misplaced}");
        let jwt_alone = "-----BEGIN NATS USER JWT-----\nhunter2\n";
        for text in ["", "hunter2", "SUhunter2", jwt_alone, r#"{"password": "hunter2"}"#, r#"{"token": ["hunter2"]}"#] {
            let error = format!("{:#}", anyhow::Error::from(read(text).unwrap_err()));
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn invalid_json_is_refused_with_its_cause_and_position() {
        for (text, cause) in [
            ("{\n\"token\": \"hunter2\",\n}", "trailing comma at line 3 column 1"),
            (r#"{"token": hunter2}"#, "expected value at line 1 column 11"),
            (r#"{"token": "hunter2"#, "EOF while parsing a string at line 1 column 18"),
            (r#"{"password": 4711}"#, "is not a string at line 1 column 17"),
        ] {
            let error = format!("{:#}", anyhow::Error::from(read(text).unwrap_err()));
            let (_, reported) = error.split_once("invalid JSON: ").unwrap();
            assert!(
                reported.ends_with(cause) && !reported.contains("hunter2") && !reported.contains("4711"),
                "{error}"
            );
        }
    }
}
