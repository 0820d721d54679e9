//! Hides personal data from viewers.
//!
//! The values of personal fields are replaced in bodies. Keys, headers and errors often quote them, so the same values are
//! also replaced wherever else they appear in the same flow.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use uuid::Uuid;

use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::Header;

const MASKED: &str = "[masked]";
/// A shorter value would be found inside unrelated words, so it is replaced only where it is the whole text.
const RECOGNISABLE_BYTES: usize = 4;

/// The mask of one response. An operator's is empty.
#[derive(Debug, Default)]
pub(super) struct Mask {
    fields: BTreeSet<String>,
    values: BTreeSet<String>,
}

impl Observer {
    /// A mask that has seen no body yet.
    pub(super) fn mask(&self, caller: &Caller) -> Mask {
        if caller.is_operator() {
            return Mask::default();
        }
        Mask { fields: self.model().declarations.personal_fields.clone(), values: BTreeSet::new() }
    }

    /// A mask that knows the personal values of these flows.
    pub(super) async fn mask_of(&self, caller: &Caller, flows: BTreeSet<Uuid>) -> Result<Mask, Error> {
        let mut mask = self.mask(caller);
        if mask.is_active() && !flows.is_empty() {
            let flows = Vec::from_iter(flows);
            self.store.bodies(&flows, |body| mask.learn(body)).await?;
        }
        Ok(mask)
    }
}

impl Mask {
    pub(super) fn is_active(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Notes the personal values of a body.
    pub(super) fn learn(&mut self, body: &[u8]) {
        if self.is_active() {
            self.collect(&serde_json::from_slice(body).unwrap_or_default(), false);
        }
    }

    fn collect(&mut self, value: &Value, is_personal: bool) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    self.collect(value, is_personal || self.fields.contains(name));
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.collect(item, is_personal)),
            Value::String(text) if is_personal && !text.is_empty() => self.values.extend([text.clone()]),
            Value::Number(number) if is_personal => self.values.extend([number.to_string()]),
            _ => {}
        }
    }

    pub(super) fn text(&self, text: &str) -> String {
        if self.values.contains(text) {
            return MASKED.to_owned();
        }
        let recognisable = self.values.iter().filter(|value| value.len() >= RECOGNISABLE_BYTES);
        let mut found: Vec<&String> = recognisable.filter(|value| text.contains(*value)).collect();
        // A value that is part of a longer one must not break that one up.
        found.sort_by_key(|value| std::cmp::Reverse(value.len()));
        found.into_iter().fold(text.to_owned(), |text, value| text.replace(value, MASKED))
    }

    pub(super) fn header(&self, name: &str, value: &str) -> Header {
        let decoded = percent_decode_str(value).decode_utf8_lossy();
        let masked = self.text(&decoded);
        Header { name: name.to_owned(), value: if masked == decoded { value.to_owned() } else { masked } }
    }

    pub(super) fn json(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    if self.fields.contains(name) { *value = MASKED.into() } else { self.json(value) }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::String(text) => *text = self.text(text),
            _ => {}
        }
    }

    /// A body for display.
    pub(super) fn body(&self, body: &[u8]) -> String {
        match serde_json::from_slice(body) {
            Ok(mut value) => {
                self.json(&mut value);
                format!("{value:#}")
            }
            Err(_) if self.is_active() => "[masked: not JSON, so its personal fields cannot be found]".to_owned(),
            Err(_) => String::from_utf8_lossy(body).into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn personal_values_are_masked_at_any_depth_and_wherever_they_are_quoted() {
        let body =
            json!({ "legs": [{ "traveller": { "name": "Kim Jö", "mail": "kim@example.org" } }], "note": "for Kim Jö" });
        let body = body.to_string().into_bytes();
        let mut mask = Mask { fields: ["traveller".to_owned()].into(), ..Mask::default() };
        mask.learn(&body);
        let shown: Value = serde_json::from_str(&mask.body(&body)).unwrap();
        assert_eq!(shown, json!({ "legs": [{ "traveller": "[masked]" }], "note": "for [masked]" }));
        assert_eq!(mask.text("no mailbox kim@example.org here"), "no mailbox [masked] here");
        assert_eq!(mask.header("ce-subject", "Kim%20J%C3%B6").value, "[masked]");
        assert!(!mask.body(&body[..body.len() - 1]).contains("Kim"));
        assert!(Mask::default().body(&body).contains("kim@example.org"));
    }
}
