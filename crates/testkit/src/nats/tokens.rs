//! JWT authentication: users present a signed token from a `.creds` file instead of being listed in the configuration.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use serde_json::{Value, json};

use super::accounts;
use super::options::{NatsOptions, NatsUser, allowed};
use super::seed::seed;
use crate::error::{Error, Result};

/// Fixed Unix times for issue and revocation, so that a revocation is always later, regardless of the clock.
const ISSUED: u64 = 1_700_000_000;
const REVOKED: u64 = 1_700_000_001;

/// The configuration field that holds the account JWTs, including their revocations.
const ACCOUNTS: &str = "resolver_preload";

/// A NATS operator with a system account, an account with JetStream, and any that import from that one.
#[derive(Debug)]
pub struct Operator {
    own: KeyPair,
    account: KeyPair,
    system: KeyPair,
    /// The export claims of `account`.
    exports: Vec<Value>,
    /// The other accounts by name, with their import claims.
    importers: BTreeMap<String, (KeyPair, Vec<Value>)>,
}

impl Operator {
    /// An operator with new keys.
    #[must_use]
    pub fn generate() -> Operator {
        Operator {
            own: KeyPair::new_operator(),
            account: KeyPair::new_account(),
            system: KeyPair::new_account(),
            exports: Vec::new(),
            importers: BTreeMap::new(),
        }
    }

    /// Loads or creates the keys below `directory`. Streams belong to the account, so its key must persist as long as they do.
    pub(super) fn kept_in(directory: &Path, options: &NatsOptions) -> Result<Operator> {
        let key = |name: &str, make: fn() -> KeyPair| seed(&directory.join("signer").join(name), make);
        let account = key("account.nk", KeyPair::new_account)?;
        let section = options.settings.get(accounts::SECTION).unwrap_or(&Value::Null);
        let mut exports = Vec::new();
        let mut importers = BTreeMap::new();
        for (name, declared) in section.as_object().into_iter().flatten() {
            if accounts::hub(section) == Some(name) {
                exports = accounts::exports(declared);
            } else {
                let pair = key(&format!("account-{name}.nk"), KeyPair::new_account)?;
                importers.insert(name.clone(), (pair, accounts::imports(declared, &account.public_key())));
            }
        }
        let own = key("own.nk", KeyPair::new_operator)?;
        let system = key("system.nk", KeyPair::new_account)?;
        Ok(Operator { own, account, system, exports, importers })
    }

    /// Configures a server to admit only the users that this operator has signed.
    ///
    /// # Errors
    /// [`Error::Nats`] when a token cannot be signed.
    pub fn of(&self, mut options: NatsOptions) -> Result<NatsOptions> {
        options.settings.remove(accounts::SECTION);
        let own = sign(&self.own, &self.own.public_key(), "testkit", &json!({ "type": "operator", "version": 2 }))?;
        Ok(options
            .setting("operator", json!(own))
            .setting("system_account", json!(self.system.public_key()))
            .setting("resolver", json!("MEMORY"))
            .setting(ACCOUNTS, self.accounts(&[])?))
    }

    /// The name and the new value of the setting that revokes these users, given by their public keys.
    ///
    /// # Errors
    /// [`Error::Nats`] when a token cannot be signed.
    pub fn revoking(&self, users: &[&str]) -> Result<(&'static str, Value)> {
        Ok((ACCOUNTS, self.accounts(users)?))
    }

    /// A `.creds` document for a new user that may do everything, and its public key.
    ///
    /// # Errors
    /// [`Error::Nats`] when a token cannot be signed.
    pub fn admit(&self, name: &str) -> Result<(String, String)> {
        let user = KeyPair::new_user();
        let document = self.creds(&NatsUser::new(name).publish([">"]).subscribe([">"]), &user)?;
        Ok((document, user.public_key()))
    }

    /// The `.creds` document of a user with this key pair.
    pub(super) fn creds(&self, user: &NatsUser, pair: &KeyPair) -> Result<String> {
        let mut claims = json!({
            "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1,
            "pub": allowed(&user.publish), "sub": allowed(&user.subscribe),
        });
        if user.allow_responses {
            // One answer, within the server's own time limit.
            claims["resp"] = json!({ "max": 1, "ttl": 0 });
        }
        let account = self.importers.get(&user.name).map_or(&self.account, |(account, _)| account);
        let token = sign(account, &pair.public_key(), &user.name, &claims)?;
        let seed = pair.seed().map_err(Error::nats("write a seed"))?;
        Ok(format!(
            "-----BEGIN NATS USER JWT-----\n{token}\n------END NATS USER JWT------\n\n\
             -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n"
        ))
    }

    fn accounts(&self, revoked: &[&str]) -> Result<Value> {
        let revoked: Value = revoked.iter().map(|user| ((*user).to_owned(), json!(REVOKED))).collect();
        let limits = json!({
            "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true, "conn": -1, "leaf": -1,
        });
        let mut everybody = json!({ "type": "account", "version": 2, "limits": limits, "revocations": revoked });
        let system = json!({ "type": "account", "version": 2, "limits": limits });
        for storage in ["mem_storage", "disk_storage", "streams", "consumer"] {
            everybody["limits"][storage] = json!(-1);
        }
        everybody["exports"] = json!(self.exports);
        let account = self.account.public_key();
        let of_system = self.system.public_key();
        let mut tokens = json!({
            &account: sign(&self.own, &account, "everybody", &everybody)?,
            &of_system: sign(&self.own, &of_system, "system", &system)?,
        });
        for (name, (account, imports)) in &self.importers {
            let claims = json!({ "type": "account", "version": 2, "limits": limits, "imports": imports });
            tokens[account.public_key()] = sign(&self.own, &account.public_key(), name, &claims)?.into();
        }
        Ok(tokens)
    }
}

/// A token as nats-server reads it: a JWT that is signed with an nkey.
fn sign(issuer: &KeyPair, subject: &str, name: &str, claims: &Value) -> Result<String> {
    let encode = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let body = json!({ "iat": ISSUED, "iss": issuer.public_key(), "sub": subject, "name": name, "nats": claims });
    let signed = format!("{}.{}", encode(&header), encode(&body));
    let signature = issuer.sign(signed.as_bytes()).map_err(Error::nats("sign a token"))?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
