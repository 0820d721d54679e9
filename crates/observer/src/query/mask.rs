//! Hides personal data from viewers.
//!
//! The values of personal fields are replaced in bodies. Keys, headers and errors often quote them, so the same values are
//! also replaced wherever else they appear in the same flow.

use std::collections::BTreeSet;

use capture::personal::{PersonalValues, Scope};
use envelope::json::Json;
use uuid::Uuid;

use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::Header;

/// The mask of one response. An operator's is empty.
#[derive(Debug, Default)]
pub(super) struct Mask {
    fields: BTreeSet<String>,
    values: PersonalValues,
}

/// An error with the flow's id in place of its key, which may be personal.
pub(super) fn without_key(error: &str, key: &str, flow_id: Uuid) -> String {
    let mut values = PersonalValues::new(1);
    values.insert(key);
    values.replace(error, Scope::Text, |_| flow_id.to_string())
}

impl Observer {
    /// A mask that has seen no body yet.
    pub(super) fn mask(&self, caller: &Caller) -> Mask {
        if caller.is_operator() {
            return Mask::default();
        }
        Mask::new(self.model().declarations.personal_fields.clone())
    }

    /// A mask that knows the personal values of these flows, and of those that started them, which their events may quote.
    pub(super) async fn mask_of(&self, caller: &Caller, flows: BTreeSet<Uuid>) -> Result<Mask, Error> {
        let mut mask = self.mask(caller);
        if mask.is_active() && !flows.is_empty() {
            let mut flows = Vec::from_iter(flows);
            let links = self.store.starters(&flows).await?;
            let starts = Vec::from_iter(flows.iter().flat_map(|flow| links.starters(*flow)));
            flows.extend(starts.iter().flat_map(|link| [link.started_by, link.header_flow]));
            self.store.bodies(&flows, |body| mask.learn(body)).await?;
        }
        Ok(mask)
    }
}

impl Mask {
    fn new(fields: BTreeSet<String>) -> Self {
        Self { fields, values: PersonalValues::for_masking() }
    }

    pub(super) fn is_active(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Notes the personal values of a body.
    pub(super) fn learn(&mut self, body: &[u8]) {
        if self.is_active() {
            self.values.learn(body, &self.fields);
        }
    }

    pub(super) fn text(&self, text: &str) -> String {
        self.values.mask(text, Scope::Key)
    }

    pub(super) fn header(&self, name: &str, value: &str) -> Header {
        let masked = Scope::of_header(name, value).map(|scope| self.values.mask(value, scope));
        Header { name: name.to_owned(), value: masked.unwrap_or_else(|| value.to_owned()) }
    }

    /// A body in a few words, without the event's key and without any of these fields.
    pub(super) fn summary(&self, body: &[u8], key: &str, personal_fields: &BTreeSet<String>) -> String {
        let mut data = Json::parse(body).unwrap_or_default();
        self.values.mask_json(&mut data, &self.fields);
        flows::summary::of_json(&data, key, personal_fields)
    }

    /// A body for display.
    pub(super) fn body(&self, body: &[u8]) -> String {
        match Json::parse(body) {
            Ok(mut value) => {
                self.values.mask_json(&mut value, &self.fields);
                format!("{value:#}")
            }
            Err(_) if self.is_active() => "[masked: not JSON, so its personal fields cannot be found]".to_owned(),
            Err(_) => String::from_utf8_lossy(body).into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn personal_values_are_masked_at_any_depth_and_wherever_they_are_quoted() {
        let body =
            json!({ "legs": [{ "traveller": { "name": "Kim Jö", "mail": "kim@example.org" } }], "note": "for Kim Jö" });
        let body = body.to_string().into_bytes();
        let mut mask = Mask::new(["traveller".to_owned()].into());
        mask.learn(&body);
        let shown: Value = serde_json::from_str(&mask.body(&body)).unwrap();
        assert_eq!(shown, json!({ "legs": [{ "traveller": "[masked]" }], "note": "for [masked]" }));
        assert_eq!(mask.text("no mailbox kim@example.org here"), "no mailbox [masked] here");
        assert_eq!(mask.header("ce-subject", "Kim%20J%C3%B6").value, "[masked]");
        assert!(!mask.body(&body[..body.len() - 1]).contains("Kim"));
        assert!(Mask::default().body(&body).contains("kim@example.org"));
    }

    #[test]
    fn masking_changes_only_personal_values_however_they_are_spelled() {
        let body = br#"{"who":["Zo\u00eb \"Z\" M\u00fcller","mask","park",2026,"kim@example.org"],"park":"parked at the park",
            "raw":"{\"to\":\"ZO\\u00cb \\\"Z\\\" M\\u00dcLLER\"}","year":2026,"sum":12026.50,"by":{"kim@example.org":1}}"#;
        let mut mask = Mask::new(["who".to_owned()].into());
        mask.learn(body);
        let expected = concat!(
            r#"{"who":"[masked]","park":"parked at the [masked]","raw":"{\"to\":\"[masked]\"}","#,
            r#""year":"[masked]","sum":12026.50,"by":{"[masked]":1}}"#
        );
        assert_eq!(Json::parse(mask.body(body).as_bytes()).unwrap().to_string(), expected);
        assert_eq!(mask.text(r#"no user "Zo\u{eb} \"Z\" M\u{fc}ller""#), r#"no user "[masked]""#);
        assert_eq!(mask.header("ce-time", "2026-01-31T09:30:00.000Z").value, "2026-01-31T09:30:00.000Z");
        assert_eq!(without_key("no event of flow e", "e", Uuid::nil()), format!("no event of flow {}", Uuid::nil()));
    }

    #[test]
    fn numbers_are_shown_as_they_were_published() {
        let body = br#"{"rate":1.123456789012345678,"fee":1.50}"#;
        for mask in [Mask::default(), Mask::new(["who".to_owned()].into())] {
            assert_eq!(mask.body(body), "{\n  \"rate\": 1.123456789012345678,\n  \"fee\": 1.50\n}");
            assert_eq!(mask.summary(body, "k", &BTreeSet::new()), "fee 1.50, rate 1.123456789012345678");
        }
    }
}
