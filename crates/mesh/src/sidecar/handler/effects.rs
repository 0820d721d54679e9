//! The effects in a library's answer, which the runtime checks and then applies to its own transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use envelope::{EventType, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::library::Program;
use crate::handler::failure::{Failure, OrReject};
use crate::handler::tx::Tx;
use crate::handler::tx::untyped::{UntypedEvent, UntypedVersion};
use crate::outbox::joining::KeyRole;
use crate::outbox::schedule::Due;
use crate::outbox::schedule::changes::{self, Change};

/// The effects as the program has sent them. For an outside call they are stored in this form.
#[derive(Serialize, Deserialize)]
pub(crate) struct Answered {
    pub(crate) effects: Vec<SentEffect>,
}

/// One struct for all kinds, because serde cannot read a raw body inside a tagged enum.
#[derive(Serialize, Deserialize)]
pub(crate) struct SentEffect {
    #[serde(rename = "do")]
    kind: EffectKind,
    key: String,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    event_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    older: Vec<SentVersion>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    context: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    starts_flow: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_field: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_entry: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EffectKind {
    Publish,
    Schedule,
    Cancel,
}

#[derive(Serialize, Deserialize)]
struct SentVersion {
    #[serde(rename = "type")]
    event_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u16>,
    data: Box<RawValue>,
}

/// An effect that agrees with the declarations.
pub(crate) enum Effect {
    Publish(UntypedEvent),
    Schedule(UntypedEvent, Due),
    Cancel { event: String, key: String },
}

/// The events that one subscriber or schedule may publish.
#[derive(Clone, Copy)]
pub(crate) struct Allowed<'a> {
    pub(crate) publishes: &'a [EventType],
    pub(crate) program: &'a dyn Program,
}

impl Allowed<'_> {
    /// One effect that is invalid rejects them all.
    pub(crate) fn check(self, effects: &[SentEffect]) -> Result<Vec<Effect>, Failure> {
        let numbered = |(number, sent)| self.effect(sent).with_context(|| format!("effect {number} of the answer"));
        (1_usize..).zip(effects).map(numbered).collect::<anyhow::Result<_>>().or_reject()
    }

    fn effect(self, sent: &SentEffect) -> anyhow::Result<Effect> {
        ensure!(is_plain(&sent.key), "the key must be 1 to 128 visible ASCII characters without % and \"");
        ensure!(!sent.starts_flow || matches!(sent.kind, EffectKind::Publish), "only `publish` can have `starts_flow`");
        Ok(match (sent.kind, &sent.event, sent.delay_ms, sent.due_at) {
            (EffectKind::Publish, _, None, None) => Effect::Publish(self.event(sent)?),
            (EffectKind::Schedule, _, None, Some(time)) => Effect::Schedule(self.event(sent)?, time.into()),
            (EffectKind::Schedule, _, Some(millis), None) if millis >= 0.0 => {
                Effect::Schedule(self.event(sent)?, Duration::try_from_secs_f64(millis / 1e3)?.into())
            }
            (EffectKind::Cancel, Some(event), ..) if is_plain(event) => {
                Effect::Cancel { event: event.clone(), key: sent.key.clone() }
            }
            _ => bail!(
                "an effect is `publish`, `cancel` with an `event`, or `schedule` with a `delay_ms` from 0 or a `due_at`"
            ),
        })
    }

    fn event(self, sent: &SentEffect) -> anyhow::Result<UntypedEvent> {
        let (name, data) = sent.event_type.as_ref().zip(sent.data.as_ref()).context("it lacks `type` or `data`")?;
        let mut event = UntypedEvent::new(self.version(name, sent.revision, data)?, sent.key.clone());
        for SentVersion { event_type: name, revision, data } in &sent.older {
            let older = self.version(name, *revision, data)?;
            let newest = &event.newest.event_type;
            let is_older = older.event_type.same_event(newest) && older.event_type.major < newest.major;
            ensure!(is_older, "{name} is no older major version of {newest}");
            event.older.push(older);
        }
        for (name, value) in &sent.context {
            let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
            ensure!(
                is_name && (1..=17).contains(&name.len()) && is_plain(value),
                "the context value `{name:.40}` needs a name of 1 to 17 lower-case letters and digits, and 1 to 128 visible \
                 ASCII characters without % and \""
            );
        }
        event.context.clone_from(&sent.context);
        event.starts_flow = sent.starts_flow;
        event.key_role = KeyRole { field: sent.key_field.clone(), is_entry: sent.is_entry };
        Ok(event)
    }

    fn version(self, name: &str, revision: Option<u16>, data: &RawValue) -> anyhow::Result<UntypedVersion> {
        let declared = self.publishes.iter().find(|declared| declared.to_string() == name);
        let event_type = declared.with_context(|| format!("`{name:.80}` is not in `publishes`: run `meshctl sync`"))?;
        let body = envelope::encode_body(&data)?;
        if let Some(problem) = self.program.problem(name, data) {
            bail!(problem);
        }
        Ok(UntypedVersion { event_type: event_type.clone(), revision: revision.unwrap_or(1), body })
    }
}

/// Whether a key or a context value can be a header as it is.
pub(crate) fn is_plain(value: &str) -> bool {
    (1..=128).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic() && !b"%\"".contains(&byte))
}

/// Applies effects in a transaction that handles an event.
pub(crate) async fn apply(effects: Vec<Effect>, tx: &mut Tx) -> Result<(), Failure> {
    let mut changes = stage(effects, tx)?;
    Ok(changes::apply(tx.connection().await?, &mut changes).await?)
}

/// Stages the published events, and returns the changes to the scheduled ones, which the caller has to apply.
pub(crate) fn stage(effects: Vec<Effect>, tx: &mut Tx) -> Result<Vec<Change>, Failure> {
    let mut changes = Vec::new();
    for effect in effects {
        match effect {
            Effect::Publish(event) => tx.publish_untyped(event)?,
            Effect::Schedule(event, due) => changes.push(tx.schedule_untyped(event, due)?),
            Effect::Cancel { event, key } => changes.push(Change::Cancel { event, key }),
        }
    }
    Ok(changes)
}
