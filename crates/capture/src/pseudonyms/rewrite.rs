//! Puts the pseudonyms of one flow into its bodies, headers and errors.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use envelope::{Metadata, RawMessage, Subject};
use serde_json::Value;

use crate::personal::tokens::{self, Token, TokenKind};
use crate::personal::{PersonalValues, Scope};
use crate::state::Sections;
use crate::{Flow, StoredEvent, state};

/// The fields of a captured state, or of an act's record, that hold a name from the code. A replay finds a call, a
/// table, a route or a saga by it.
const CODE_NAMES: [&[u8]; 7] = [
    br#""mesh.subscriber""#,
    br#""mesh.table""#,
    br#""mesh.route""#,
    br#""mesh.method""#,
    br#""mesh.media_type""#,
    br#""mesh.saga""#,
    br#""mesh.did""#,
];
/// The field of a captured saga state or an act's record that holds a key. It has to match the events' however short it
/// is.
const SAGA_KEY: &[u8] = br#""mesh.key""#;
/// The field of a correction's record with a hash of the former state. A guess could be tested against it, and no
/// replay needs it.
const STATE_DIGEST: &[u8] = br#""mesh.digest""#;

pub(super) struct Rewriter<'a> {
    pub(super) fields: &'a BTreeSet<String>,
    pub(super) values: PersonalValues,
    /// By value.
    pub(super) pseudonyms: BTreeMap<String, String>,
}

impl Rewriter<'_> {
    /// Rewrites the events, states and errors of a flow.
    pub(super) fn flow(&self, flow: &mut Flow) -> Result<(), String> {
        let is_linked = flow.is_started_by_another();
        let mut occurrences = BTreeMap::new();
        for event in &mut flow.events {
            let rewritten = self.event(event)?;
            occurrences.insert(event.occurrence(), rewritten.occurrence());
            *event = rewritten;
        }
        for held in flow.states.values_mut() {
            let mut sections = Sections::of(Some(self.state(held, Scope::Text)?));
            // A request or a row may hold a personal value of an event under another name, and has to match it however short it is.
            let Sections { requests, tables, .. } = Sections::of(Some(held.take()));
            let whole =
                |items: &[Value]| items.iter().map(|item| self.state(item, Scope::Key)).collect::<Result<_, _>>();
            sections.requests = whole(&requests)?;
            sections.tables = whole(&tables)?;
            *held = sections.into_state().unwrap_or_default();
        }
        for error in flow.deliveries.iter_mut().filter_map(|delivery| delivery.error.as_mut()) {
            *error = self.text(error, Scope::Text);
        }
        // Another producer may have made an event's id from a personal value.
        let of_turns = flow.turns.iter_mut().map(|turn| &mut turn.event);
        for id in flow.deliveries.iter_mut().map(|delivery| &mut delivery.event).chain(of_turns) {
            *id = occurrences.get(&*id).copied().unwrap_or(*id);
        }
        flow.id = match flow.events.first().map(StoredEvent::metadata) {
            Some(first) if is_linked => first.flow_of_key(),
            first => first.map_or(flow.id, |first| first.correlation_id),
        };
        Ok(())
    }

    /// A personal key gets its pseudonym too, and with it the event gets another subject.
    fn event(&self, event: &StoredEvent) -> Result<StoredEvent, String> {
        let header = |(name, value): &(String, String)| {
            (name.clone(), Scope::of_header(name, value).map_or_else(|| value.clone(), |scope| self.text(value, scope)))
        };
        let headers: Vec<_> = event.raw().headers.iter().map(header).collect();
        let metadata = Metadata::from_headers(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let metadata = metadata.map_err(|error| error.to_string())?;
        let subject = Subject::new(&metadata.event_type, &metadata.key).map_err(|error| error.to_string())?;
        let raw = RawMessage { subject: subject.to_string(), headers, body: self.json(&event.raw().body, Scope::Text) };
        StoredEvent::new(raw, event.sequence(), event.stored_at()).map_err(|error| error.to_string())
    }

    pub(super) fn text(&self, text: &str, scope: Scope) -> String {
        self.values.replace(text, scope, |found| found.respell(self.pseudonym(found.value)))
    }

    /// Rewrites a service's state, or a part of it. Its strings are searched in `scope`.
    fn state(&self, held: &Value, scope: Scope) -> Result<Value, String> {
        let json = self.json(state::to_json(held).to_string().as_bytes(), scope);
        Ok(state::from_json(&Json::parse(&json).map_err(|error| error.to_string())?))
    }

    fn json(&self, json: &[u8], scope: Scope) -> Vec<u8> {
        let is_json = tokens::is_json(json);
        let mut out = Vec::with_capacity(json.len());
        let mut unparsed = Vec::new();
        let mut name = &b""[..];
        for token in tokens::scan(json, self.fields) {
            let rewritten = match token.kind {
                TokenKind::String if CODE_NAMES.contains(&name) && !token.is_personal => Some(token.bytes.to_vec()),
                TokenKind::String if name == STATE_DIGEST => Some(br#""""#.to_vec()),
                TokenKind::String if name == SAGA_KEY => {
                    Some(Value::from(self.text(&token.text(), Scope::Key)).to_string().into_bytes())
                }
                _ => self.token(&token, is_json, scope),
            };
            if token.kind != TokenKind::Syntax {
                name = token.bytes;
            }
            match rewritten {
                Some(bytes) => out.extend(self.unparsed(std::mem::take(&mut unparsed)).into_iter().chain(bytes)),
                None => unparsed.extend(token.bytes),
            }
        }
        out.extend(self.unparsed(unparsed));
        out
    }

    /// None for a token that can only be searched as text, together with its neighbours.
    fn token(&self, token: &Token<'_>, is_json: bool, scope: Scope) -> Option<Vec<u8>> {
        let text = token.text();
        let rewritten = match token.kind {
            _ if token.is_personal && token.is_value() => self.pseudonym(&text).to_owned(),
            TokenKind::Name => self.text(&token.decoded()?, Scope::Name),
            _ if !is_json => return None,
            TokenKind::String => self.text(&token.decoded()?, scope),
            TokenKind::Number if self.values.recognises(&text) => self.pseudonym(&text).to_owned(),
            _ => return Some(token.bytes.to_vec()),
        };
        Some(match token.kind {
            _ if rewritten == text => token.bytes.to_vec(),
            TokenKind::Name | TokenKind::String => Value::from(rewritten).to_string().into_bytes(),
            _ => rewritten.into_bytes(),
        })
    }

    fn unparsed(&self, bytes: Vec<u8>) -> Vec<u8> {
        if bytes.is_empty() {
            return bytes;
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let rewritten = self.text(&text, Scope::Text);
        if rewritten == text { bytes } else { rewritten.into_bytes() }
    }

    /// A value that is blank, or is to stay, has none.
    fn pseudonym<'v>(&'v self, value: &'v str) -> &'v str {
        self.pseudonyms.get(value).map_or(value, String::as_str)
    }
}
