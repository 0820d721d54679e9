//! The users of a server with their secrets.

use std::fs;
use std::path::{Path, PathBuf};

use async_nats::ConnectOptions;
use nkeys::KeyPair;
use serde_json::{Value, json};

use super::options::{NatsIdentity, NatsUser, allowed};
use super::seed::{seed, write_secret};
use super::tokens::Operator;
use crate::error::{Error, Result};

/// The user that the test bed adds to a server with users, to create streams and to look at them.
pub(super) const ADMIN: &str = "testkit";

/// One user, ready to be written into a configuration and to connect.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    user: NatsUser,
    secret: Secret,
}

#[derive(Clone, Debug)]
enum Secret {
    Seed {
        public_key: String,
        file: PathBuf,
    },
    /// A `.creds` file.
    Token {
        file: PathBuf,
    },
    /// The caller keeps the seed.
    Elsewhere {
        public_key: String,
    },
    Password(String),
}

/// Makes the identities of all users, and of the test bed's own when there are any; seeds go to `directory`. With a signer
/// they are tokens.
pub(super) fn identities(users: &[NatsUser], directory: &Path, signer: Option<&Operator>) -> Result<Vec<Identity>> {
    if users.is_empty() {
        return Ok(Vec::new());
    }
    let admin = NatsUser::new(ADMIN).publish([">"]).subscribe([">"]);
    users.iter().chain([&admin]).map(|user| Identity::new(user, directory, signer)).collect()
}

pub(super) fn find<'a>(identities: &'a [Identity], name: &str) -> Result<&'a Identity> {
    let found = identities.iter().find(|identity| identity.user.name == name);
    found.ok_or_else(|| Error::Unusable(format!("the NATS server was started without a user \"{name}\"")))
}

impl Identity {
    fn new(user: &NatsUser, directory: &Path, signer: Option<&Operator>) -> Result<Identity> {
        let seed_file = directory.join(format!("{}.nk", user.name));
        let secret = match (&user.identity, signer) {
            (NatsIdentity::Generated, Some(signer)) => {
                let file = directory.join(format!("{}.creds", user.name));
                write_secret(&file, &signer.creds(user, &seed(&seed_file, KeyPair::new_user)?)?)?;
                Secret::Token { file }
            }
            (_, Some(_)) => {
                return Err(Error::Unusable(format!(
                    "no token can be signed for \"{}\": its key is elsewhere",
                    user.name
                )));
            }
            (NatsIdentity::PublicKey(public_key), None) => Secret::Elsewhere { public_key: public_key.clone() },
            (NatsIdentity::Password(password), None) => Secret::Password(password.clone()),
            (NatsIdentity::Generated, None) => {
                Secret::Seed { public_key: seed(&seed_file, KeyPair::new_user)?.public_key(), file: seed_file }
            }
        };
        Ok(Identity { user: user.clone(), secret })
    }

    pub(super) fn name(&self) -> &str {
        &self.user.name
    }

    /// The file with the seed, or the `.creds` file.
    pub(super) fn file(&self) -> Result<&Path> {
        match &self.secret {
            Secret::Seed { file, .. } | Secret::Token { file } => Ok(file),
            _ => Err(Error::Unusable(format!("the key pair of \"{}\" was not made here", self.user.name))),
        }
    }

    /// Options to connect as this user.
    pub(super) fn connect_options(&self) -> Result<ConnectOptions> {
        let options = match &self.secret {
            Secret::Seed { file, .. } => {
                ConnectOptions::with_nkey(fs::read_to_string(file).map_err(Error::io("read a seed"))?.trim().to_owned())
            }
            Secret::Token { file } => {
                let creds = fs::read_to_string(file).map_err(Error::io("read a .creds file"))?;
                ConnectOptions::with_credentials(&creds).map_err(Error::io("use a .creds file"))?
            }
            Secret::Password(password) => {
                ConnectOptions::with_user_and_password(self.user.name.clone(), password.clone())
            }
            Secret::Elsewhere { .. } => self.file().map(|_| ConnectOptions::new())?,
        };
        Ok(match &self.user.inbox_prefix {
            Some(prefix) => options.custom_inbox_prefix(prefix),
            None => options,
        })
    }

    /// The user's entry in the server's configuration; a user with a token needs none.
    pub(super) fn entry(&self) -> Option<Value> {
        let mut permissions = json!({
            "publish": allowed(&self.user.publish),
            "subscribe": allowed(&self.user.subscribe),
        });
        if self.user.allow_responses {
            permissions["allow_responses"] = json!(true);
        }
        match &self.secret {
            Secret::Seed { public_key, .. } | Secret::Elsewhere { public_key } => {
                Some(json!({ "nkey": public_key, "permissions": permissions }))
            }
            Secret::Password(password) => {
                Some(json!({ "user": self.user.name, "password": password, "permissions": permissions }))
            }
            Secret::Token { .. } => None,
        }
    }
}
