//! Computes the changes that would make the server match `nats/`. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cli_base::output::Escaped;
pub use project::nats::AssetKind;
use project::nats::{Config, Declaration};
use protocol::nats::{SUBSCRIBER_PREFIX, Violation, in_any_version};
use serde::Serialize;
use serde_json::Value;

use crate::rules::{self, Verdict};
use crate::{compare, fields, requirements};

/// The server's current configurations.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Live {
    /// The configuration of the stream, if there is one.
    pub stream: Option<Config>,
    /// The configurations of the declared side streams that exist, by name.
    pub side_streams: BTreeMap<String, Config>,
    /// The configurations of its durable consumers by name.
    pub consumers: BTreeMap<String, Config>,
    /// The configurations of the declared buckets that exist, by name.
    pub buckets: BTreeMap<String, Config>,
}

/// The difference between the declaration and the server.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Plan {
    /// The event stream first, then the side streams, then the declared buckets and consumers by name.
    pub assets: Vec<AssetPlan>,
    /// Durable consumers that are not declared. They are reported and left alone.
    pub unknown_consumers: Vec<String>,
}

/// The plan for one stream, bucket or consumer.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct AssetPlan {
    /// Stream, bucket or consumer.
    pub kind: AssetKind,
    /// Its name.
    pub name: String,
    /// The action that `apply` takes.
    pub action: Action,
    /// The fields that an update changes, and those that are refused or have a note.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
}

/// The action that `apply` takes on an asset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It is as declared.
    None,
    /// It is missing.
    Create,
    /// It exists and differs.
    Update,
}

/// One field that differs. `null` stands for an absent one.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FieldChange {
    /// Its name in the JetStream API.
    pub field: String,
    /// The value on the server.
    pub live: Value,
    /// The value in `nats/`.
    pub declared: Value,
    /// Whether the change is allowed.
    pub verdict: Verdict,
}

impl Plan {
    /// Compares the configurations. A tighter limit is always refused here, because only [`crate::plan`](fn@crate::plan) knows
    /// how much a stream holds.
    pub fn new(declaration: &Declaration, live: &Live) -> Self {
        let declaration = &fields::normalised(declaration);
        let streams =
            std::iter::once(declaration.stream_name()).chain(declaration.side_streams.keys().map(String::as_str));
        let assets = streams
            .map(|name| (AssetKind::Stream, name))
            .chain(declaration.buckets.keys().map(|name| (AssetKind::Bucket, name.as_str())))
            .chain(declaration.consumers.keys().map(|name| (AssetKind::Consumer, name.as_str())));
        let undeclared = live.consumers.keys().filter(|name| !declaration.consumers.contains_key(*name));
        Self {
            assets: assets.map(|(kind, name)| AssetPlan::new(kind, name, declaration, live)).collect(),
            unknown_consumers: undeclared.cloned().collect(),
        }
    }

    /// Whether the server matches the declaration exactly.
    pub fn is_empty(&self) -> bool {
        !self.changes_anything() && self.unknown_consumers.is_empty()
    }

    /// Whether applying it would do something.
    pub fn changes_anything(&self) -> bool {
        self.assets.iter().any(|asset| asset.action != Action::None)
    }

    /// The changes that will not be made, with their assets.
    pub fn refused(&self) -> impl Iterator<Item = (&AssetPlan, &FieldChange)> {
        let all = self.assets.iter().flat_map(|asset| asset.changes.iter().map(move |change| (asset, change)));
        all.filter(|(_, change)| matches!(change.verdict, Verdict::Refused { .. }))
    }
}

impl AssetPlan {
    fn new(kind: AssetKind, name: &str, declaration: &Declaration, live: &Live) -> Self {
        let mut asset = Self { kind, name: name.to_owned(), action: Action::Create, changes: Vec::new() };
        let declared = asset.config_in(declaration);
        let living = asset.config_on(live);
        let mut known = Vec::new();
        if let Some(living) = living {
            for (field, live, declared) in compare::differences(kind, declared, living) {
                let verdict = rules::judge(kind, &field, &live, &declared);
                asset.changes.push(FieldChange { field, live, declared, verdict });
            }
            asset.action = if asset.changes.is_empty() { Action::None } else { Action::Update };
            known = requirements::violations(kind, name, living, live.stream.as_ref().unwrap_or(&declaration.stream));
        }
        // Check the rules only if all values are valid: a rule would misread an invalid value, and blame another field.
        let mut violations = fields::unreadable(kind, declared);
        if violations.is_empty() && fields::unreadable(AssetKind::Stream, &declaration.stream).is_empty() {
            violations = requirements::violations(kind, name, declared, &declaration.stream);
        }
        for violation in violations {
            // A violation that already exists on the server does not block other changes.
            let verdict = if known.contains(&violation) { rules::note } else { rules::refused };
            let Violation { field, why } = violation;
            asset.judge(&field, living, declared, verdict(why));
        }
        asset
    }

    /// The asset's configuration in the declaration that it was planned from.
    pub(crate) fn config_in<'a>(&self, declaration: &'a Declaration) -> &'a Config {
        match self.kind {
            AssetKind::Stream => declaration.side_streams.get(&self.name).unwrap_or(&declaration.stream),
            AssetKind::Bucket => &declaration.buckets[&self.name],
            AssetKind::Consumer => &declaration.consumers[&self.name],
        }
    }

    /// The asset's configuration on the server, if it exists.
    pub(crate) fn config_on<'a>(&self, live: &'a Live) -> Option<&'a Config> {
        let is_named = |config: &&Config| protocol::nats::text(config, "name") == Some(&self.name);
        match self.kind {
            AssetKind::Stream => live.side_streams.get(&self.name).or(live.stream.as_ref().filter(is_named)),
            AssetKind::Bucket => live.buckets.get(&self.name),
            AssetKind::Consumer => live.consumers.get(&self.name),
        }
    }

    /// Sets a field's verdict, whether or not the field differs. A refusal is never replaced by a note.
    pub(crate) fn judge(&mut self, field: &str, live: Option<&Config>, declared: &Config, verdict: Verdict) {
        let is_refusal = |verdict: &Verdict| matches!(verdict, Verdict::Refused { .. });
        if is_refusal(&verdict) && self.action == Action::None {
            self.action = Action::Update;
        }
        match self.changes.iter_mut().find(|change| change.field == field) {
            Some(change) if is_refusal(&change.verdict) && !is_refusal(&verdict) => {}
            Some(change) => change.verdict = verdict,
            None => {
                let of =
                    |config: Option<&Config>| config.and_then(|config| config.get(field)).cloned().unwrap_or_default();
                self.changes.push(FieldChange {
                    field: field.to_owned(),
                    live: of(live),
                    declared: of(Some(declared)),
                    verdict,
                });
            }
        }
    }

    /// Removes the difference in a field that the server has filled in.
    pub(crate) fn forget(&mut self, field: &str) {
        self.changes.retain(|change| change.field != field);
        if self.action == Action::Update && self.changes.iter().all(FieldChange::is_remark) {
            self.action = Action::None;
        }
    }

    /// Whether the update only declares the subscribers that a consumer of an earlier release already delivers to, and
    /// gives them every major version of their events.
    pub fn only_adopts(&self) -> bool {
        let adopts = |change: &FieldChange| {
            let declares = change.field.starts_with(SUBSCRIBER_PREFIX)
                && change.live.is_null()
                && change.declared["since"].is_null();
            declares || change.only_widens_versions()
        };
        self.changes.iter().any(adopts) && self.changes.iter().all(|change| adopts(change) || change.is_remark())
    }
}

impl FieldChange {
    /// Whether the filters stay those of the same events, and come to cover all of their major versions.
    fn only_widens_versions(&self) -> bool {
        fn filters(value: &Value) -> impl Iterator<Item = &str> {
            value.as_array().into_iter().flatten().filter_map(Value::as_str)
        }
        let widened: BTreeSet<String> = filters(&self.live).map(in_any_version).collect();
        self.field == "filter_subjects" && widened == filters(&self.declared).map(str::to_owned).collect()
    }

    /// Whether it is a note about a field that an update leaves as it is.
    fn is_remark(&self) -> bool {
        matches!(self.verdict, Verdict::Note { .. }) && (self.live == self.declared || self.field == "pause_until")
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for asset in &self.assets {
            writeln!(f, "{asset}")?;
        }
        for name in &self.unknown_consumers {
            writeln!(f, "consumer {name}: not declared; left alone")?;
        }
        Ok(())
    }
}

impl fmt::Display for AssetPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = match self.action {
            Action::None => "as declared",
            Action::Create => "create",
            Action::Update => "update",
        };
        write!(f, "{} {}: {action}", self.kind, self.name)?;
        for FieldChange { field, live, declared, verdict } in &self.changes {
            write!(f, "\n  {}: {live} -> {declared}", Escaped(field))?;
            match verdict {
                Verdict::Safe => {}
                Verdict::Note { text } => write!(f, "\n    note: {}", Escaped(text))?,
                Verdict::Refused { why } => write!(f, "\n    refused: {}", Escaped(why))?,
            }
        }
        Ok(())
    }
}
