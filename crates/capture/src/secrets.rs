//! Finds secrets by the names of their fields, and keeps them out of records and captures.
//!
//! A field is secret if its name, or the name of an object that contains it, has a word for a payment, bank, identity or login
//! secret. Each library and the SQL routines have the same words. `libraries/secret-cases.json` tests all four.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::state::Sections;
use crate::{Flow, Pseudonyms};

/// The text that is stored in place of a secret.
pub const REDACTED: &str = "redacted";

/// The text that a replay sends in place of a password. It passes the usual rules for a new one.
const STAND_IN_PASSWORD: &str = "Redacted-password-1!";

const PASSWORD_ENDINGS: &[&str] = &["password", "passwd", "passphrase", "pwd"];
/// These count anywhere among the letters of a name.
const SECRET_PARTS: &[&str] = &[
    "passw",
    "passphrase",
    "passcode",
    "passport",
    "pwd",
    "secret",
    "credential",
    "authorization",
    "authorisation",
    "csrf",
    "xsrf",
    "cvv",
    "cvc",
    "mnemonic",
    "seedphrase",
    "apikey",
    "accesskey",
    "privatekey",
    "sessionkey",
    "signingkey",
    "encryptionkey",
    "accesscode",
    "authcode",
    "backupcode",
    "mfacode",
    "pincode",
    "recoverycode",
    "resetcode",
    "securitycode",
    "sortcode",
    "verificationcode",
    "securityanswer",
    "cardnumber",
    "creditcard",
    "debitcard",
    "accountnumber",
    "routingnumber",
    "bankaccount",
    "socialsecurity",
];
/// These count at the end of a word, which leaves out `max_tokens` and `footprint`.
const SECRET_ENDINGS: &[&str] = &["token", "otp"];
/// These count only as whole words, which leaves out `shipping` and `discard`.
const SECRET_WORDS: &[&str] =
    &["auth", "card", "cards", "cookie", "cookies", "iban", "ibans", "jwt", "pan", "pass", "pin", "pins", "pw", "ssn"];
/// The last words of fields that only describe a secret, such as `password_changed_at`.
const DESCRIBING_WORDS: &[&str] =
    &["amount", "at", "balance", "brand", "count", "id", "method", "on", "state", "status", "type"];
/// The ids that are secrets themselves.
const SECRET_IDS: &[&str] = &["nationalid", "secretid", "taxid"];

/// The declarations that add to the names which are secret by themselves, or take from them.
#[derive(Debug, Clone, Default)]
pub struct Secrets {
    /// The fields that are secret, whatever their names.
    pub secret: BTreeSet<String>,
    /// The fields that are kept for their pseudonyms, unless they are passwords.
    pub personal: BTreeSet<String>,
}

impl Secrets {
    /// Whether the field of this name holds a secret.
    pub fn is_secret(&self, name: &str) -> bool {
        self.secret.contains(name) || if self.personal.contains(name) { is_password(name) } else { is_credential(name) }
    }

    /// Whether a secret field has text in it. A number or a flag, such as a count of tokens, gives nothing away.
    pub fn is_in(&self, value: &Value) -> bool {
        match value {
            Value::Object(fields) => {
                fields.iter().any(|(name, value)| self.is_secret(name) && has_text(value) || self.is_in(value))
            }
            Value::Array(items) => items.iter().any(|item| self.is_in(item)),
            _ => false,
        }
    }

    /// Removes the secrets from the requests and the rows of a captured flow.
    ///
    /// A row has to fit its table again, so a secret other than a password gets a pseudonym there. It stays if one of the flow's
    /// events has it anyway, because a handler may compare the two.
    pub fn apply(&self, flow: &mut Flow, pseudonyms: &Pseudonyms) {
        let bodies: Vec<Value> =
            flow.events.iter().filter_map(|it| serde_json::from_slice(&it.raw().body).ok()).collect();
        let replace = |name: &str, text: &str| match text {
            _ if is_password(name) => REDACTED.to_owned(),
            _ if bodies.iter().any(|body| has_string(body, text)) => text.to_owned(),
            _ => pseudonyms.of(text),
        };
        for state in flow.states.values_mut() {
            let mut sections = Sections::of(Some(state.take()));
            for request in &mut sections.requests {
                redact(request, &|name| self.is_secret(name));
            }
            for table in &mut sections.tables {
                self.replace_texts(table, None, &replace);
            }
            *state = sections.into_state().unwrap_or_default();
        }
    }

    /// `field` is the secret field that `value` is in.
    fn replace_texts(&self, value: &mut Value, field: Option<&str>, replace: &impl Fn(&str, &str) -> String) {
        match (value, field) {
            (Value::Object(fields), _) => {
                for (name, value) in fields {
                    let field = field.or_else(|| self.is_secret(name).then_some(name.as_str()));
                    if field.is_some() && value.is_number() && names_secret_number(name) {
                        *value = 0.into();
                    }
                    self.replace_texts(value, field, replace);
                }
            }
            (Value::Array(items), _) => items.iter_mut().for_each(|item| self.replace_texts(item, field, replace)),
            (Value::String(text), Some(field)) => *text = replace(field, text),
            _ => {}
        }
    }
}

/// Replaces the secret fields at any depth, and returns the name and the JSON of each. A null or a flag is no secret, and stays.
pub fn redact(value: &mut Value, is_secret: &impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let mut removed = Vec::new();
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if is_secret(name) && !value.is_null() && !value.is_boolean() {
                    removed.push((name.clone(), std::mem::replace(value, REDACTED.into()).to_string()));
                } else {
                    removed.extend(redact(value, is_secret));
                }
            }
        }
        Value::Array(items) => removed.extend(items.iter_mut().flat_map(|item| redact(item, is_secret))),
        _ => {}
    }
    removed
}

/// Prepares a recorded request for a replay. A secret that the request has passed on to its `event` is taken from there.
/// Returns whether the request still lacks one.
pub fn fill_in(record: &mut Value, event: &Value) -> bool {
    let mut is_lacking = false;
    match record {
        Value::Object(fields) => {
            for (name, value) in fields {
                if value.as_str() != Some(REDACTED) {
                    is_lacking |= fill_in(value, event);
                } else if let Some(published) = field_of(event, name) {
                    value.clone_from(published);
                } else {
                    is_lacking = true;
                    if letters(name).contains("passw") || is_password(name) {
                        *value = STAND_IN_PASSWORD.into();
                    }
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| is_lacking |= fill_in(item, event)),
        _ => {}
    }
    is_lacking
}

fn field_of<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let fields = value.as_object()?;
    fields.get(name).or_else(|| fields.values().find_map(|inner| field_of(inner, name)))
}

fn has_text(value: &Value) -> bool {
    any_string(value, &|text| !text.is_empty())
}

pub(crate) fn has_string(value: &Value, wanted: &str) -> bool {
    any_string(value, &|text| text == wanted)
}

fn any_string(value: &Value, fits: &impl Fn(&str) -> bool) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(|value| any_string(value, fits)),
        Value::Array(items) => items.iter().any(|item| any_string(item, fits)),
        other => other.as_str().is_some_and(fits),
    }
}

fn is_password(name: &str) -> bool {
    ends_with_any(&letters(name), PASSWORD_ENDINGS)
}

fn is_credential(name: &str) -> bool {
    let (letters, words) = (letters(name), words(name));
    let has_term = SECRET_PARTS.iter().any(|part| letters.contains(part))
        || words.split_whitespace().any(|word| SECRET_WORDS.contains(&word) || ends_with_any(word, SECRET_ENDINGS));
    let only_describes = words.split_whitespace().next_back().is_some_and(|last| DESCRIBING_WORDS.contains(&last));
    has_term && !only_describes || SECRET_IDS.iter().any(|id| letters.ends_with(id))
}

/// Whether a number in a secret field is the secret itself, as in `pin` and `card_number`, and no count or price, as in `pin_attempts`.
fn names_secret_number(name: &str) -> bool {
    words(name)
        .split_whitespace()
        .next_back()
        .is_some_and(|last| matches!(last, "number" | "code") || is_credential(last))
}

/// The words of a name in any case style, in lower case and separated by spaces: `newPINCode` has `new pin code`.
fn words(name: &str) -> String {
    let bytes = name.as_bytes();
    let mut words = String::with_capacity(name.len());
    for (index, byte) in bytes.iter().enumerate() {
        let follows_lower_case = bytes[..index].last().is_some_and(u8::is_ascii_lowercase);
        let precedes_word = bytes.get(index + 1..index + 3).is_some_and(|next| next.iter().all(u8::is_ascii_lowercase));
        if byte.is_ascii_uppercase() && (follows_lower_case || precedes_word) {
            words.push(' ');
        }
        words.push(if byte.is_ascii_alphabetic() { char::from(byte.to_ascii_lowercase()) } else { ' ' });
    }
    words
}

fn ends_with_any(letters: &str, endings: &[&str]) -> bool {
    let stem = letters.strip_suffix("hash").or_else(|| letters.strip_suffix("digest")).unwrap_or(letters);
    endings.iter().any(|ending| stem.ends_with(ending))
}

fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphabetic).map(|letter| letter.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_number_becomes_zero_and_a_count_stays() {
        let mut row =
            json!({ "user_pin": 1234, "card": { "number": 4242, "year": 2030 }, "pin_attempts": 2, "number": 7 });
        Secrets::default().replace_texts(&mut row, None, &|_, text| text.to_owned());
        assert_eq!(
            row,
            json!({ "user_pin": 0, "card": { "number": 0, "year": 2030 }, "pin_attempts": 2, "number": 7 })
        );
    }
}
