//! Enforces ownership: an owner may change its own streams, buckets and consumers, and unowned ones. Does no I/O.

use std::collections::BTreeSet;

use client::declarations::{Installed, Record, Submission, asset};
use project::nats::Declaration;
use project::nats::config::without_server_notes;
use protocol::nats::DeclaredSubscriber;
use serde::Serialize;

use crate::plan::FieldChange;
use crate::{Action, AssetKind, Live, Plan, Verdict, subscribers};

/// One owner's declarations, together with those that are installed.
pub(crate) struct Ownership<'a> {
    pub(crate) submission: &'a Submission,
    pub(crate) installed: &'a Installed,
    /// Whether to claim declared assets that belong to another owner.
    pub(crate) take_over: bool,
}

/// A stream, bucket or consumer of another owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Foreign {
    pub(crate) kind: AssetKind,
    pub(crate) name: String,
    pub(crate) owner: String,
}

impl Ownership<'_> {
    /// The other owner of an asset, if it has one.
    fn other(&self, kind: AssetKind, name: &str) -> Option<&Record> {
        let me = self.submission.owner.as_ref()?;
        self.installed.owner_of(kind, name).filter(|record| record.owner != *me)
    }

    /// Whether a stream is in the declaration only as a default, and was not created by this owner.
    fn is_borrowed(&self, name: &str, live: &Live) -> bool {
        let is_main = name == self.submission.declaration.stream_name();
        let is_there = if is_main { live.stream.is_some() } else { live.side_streams.contains_key(name) };
        self.submission.defaults.contains(name)
            && match self.installed.owner_of(AssetKind::Stream, name) {
                Some(_) => self.other(AssetKind::Stream, name).is_some(),
                None => is_there,
            }
    }

    /// The effective declaration: another owner's stream keeps its configuration, and this owner's defaults for it are ignored.
    /// Each consumer declares the subscribers of its service's catalogue entry.
    pub(crate) fn declaration(&self, live: &Live) -> anyhow::Result<Declaration> {
        let mut declaration = self.submission.declaration.clone();
        let stream = self.submission.declaration.stream_name();
        let is_guest = self.is_borrowed(stream, live);
        if is_guest {
            let of_owner = self.other(AssetKind::Stream, stream).map(|record| record.nats.stream.clone());
            declaration.stream =
                live.stream.as_ref().map(without_server_notes).or(of_owner).unwrap_or(declaration.stream);
        }
        let is_default = |name: &String| self.submission.defaults.contains(name);
        declaration.side_streams.retain(|name, _| !(is_guest && is_default(name) || self.is_borrowed(name, live)));
        let mut catalogue = Vec::new();
        for files in &self.submission.contracts {
            catalogue.extend(files.catalogue()?.services);
        }
        for (name, config) in &mut declaration.consumers {
            // Another owner's consumer stays as an earlier release has stored it, until that owner applies again.
            let of_other = live.consumers.get(name).filter(|_| !self.claims_asset(AssetKind::Consumer, name, live));
            let is_left = of_other.is_some_and(|living| DeclaredSubscriber::all(living).is_empty());
            if !of_other.is_some_and(subscribers::selects_versions) {
                subscribers::deliver_any_version(config);
            }
            subscribers::derive(config, catalogue.iter().find(|entry| entry.service == *name && !is_left));
        }
        Ok(declaration)
    }

    /// The assets that the owner will own once the plan is applied.
    pub(crate) fn claims(&self, plan: &Plan, live: &Live) -> BTreeSet<String> {
        let claimed = plan.assets.iter().filter(|planned| self.claims_asset(planned.kind, &planned.name, live));
        claimed.map(|planned| asset(planned.kind, &planned.name)).collect()
    }

    fn claims_asset(&self, kind: AssetKind, name: &str, live: &Live) -> bool {
        let is_borrowed = kind == AssetKind::Stream && self.is_borrowed(name, live);
        !is_borrowed && (self.take_over || self.other(kind, name).is_none())
    }

    /// Lets a project plan the changes that the Helm releases of its own services will apply.
    pub(crate) fn leave_to_releases(&self, plan: &mut Plan) {
        if self.submission.owner.as_deref().is_some_and(|owner| owner.starts_with("helm/")) {
            return;
        }
        let is_own = |service: &str| self.submission.declaration.consumers.contains_key(service);
        for planned in &mut plan.assets {
            let other = self.other(planned.kind, &planned.name);
            let Some(release) = other.filter(|record| record.released_service().is_some_and(is_own)) else { continue };
            for change in planned.changes.iter_mut().filter(|change| change.field == "owner" && !self.take_over) {
                let text = format!("upgrade the release {} to apply this", release.owner);
                change.verdict = Verdict::Note { text };
            }
        }
    }

    /// Refuses changes to other owners' assets, and excludes their consumers from the drift. Returns the other owners' assets.
    pub(crate) fn review(&self, plan: &mut Plan, live: &Live) -> Vec<Foreign> {
        let me = self.submission.owner.as_deref();
        let mut foreign = Vec::new();
        for planned in &mut plan.assets {
            let kind = planned.kind;
            let name = planned.name.clone();
            let Some(Record { owner, .. }) = self.other(kind, &name) else { continue };
            let change = |verdict| FieldChange {
                field: "owner".to_owned(),
                live: owner.as_str().into(),
                declared: me.into(),
                verdict,
            };
            if self.claims_asset(kind, &name, live) {
                let text = format!("from now on {owner} needs --take-over to change it");
                planned.changes.push(change(Verdict::Note { text }));
                continue;
            }
            if planned.action != Action::None && !(kind == AssetKind::Stream && self.is_borrowed(&name, live)) {
                let why = format!("it belongs to {owner}: change it there, or make it yours with --take-over");
                planned.changes.push(change(Verdict::Refused { why }));
            }
            foreign.push(Foreign { kind, name, owner: owner.clone() });
        }
        // An unowned consumer counts as drift only for the stream's owner.
        let owns_stream = self.claims_asset(AssetKind::Stream, self.submission.declaration.stream_name(), live);
        let kind = AssetKind::Consumer;
        plan.unknown_consumers.retain(|name| match self.other(kind, name) {
            Some(record) => {
                foreign.push(Foreign { kind, name: name.clone(), owner: record.owner.clone() });
                false
            }
            None => owns_stream || self.installed.owner_of(kind, name).is_some(),
        });
        foreign
    }
}
