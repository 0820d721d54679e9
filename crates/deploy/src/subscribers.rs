//! Merges a service's declared subscribers into its consumer's configuration. Does no I/O.
//!
//! A rollback applies older files, and so looks like a removal. A subscriber therefore stays declared, with its filters, until it
//! is retired.

mod edits;

use std::collections::BTreeMap;
use std::fmt;

use cli_base::output::Escaped;
use client::declarations::Installed;
use client::services::should_answer;
use envelope::Timestamp;
use project::nats::{AssetKind, Config, Declaration};
use protocol::nats::{
    AWAITED_PREFIX, DeclaredSubscriber, KeyOrder, SUBSCRIBER_PREFIX, covers, in_any_version, list, text,
};
use sagamesh_contracts::catalogue::{Reaction, ServiceEntry};
use serde::Serialize;
use serde_json::{Value, json};

use crate::plan::Live;
pub use edits::{UnsafeEdit, unsafe_edits};

/// A subscriber that stays declared although the files do not have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Kept {
    service: String,
    subscriber: String,
}

/// A subscriber that an existing consumer does not declare yet.
#[derive(Debug)]
pub(crate) struct Added {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) subscriber: DeclaredSubscriber,
}

/// Gives a consumer the entries of its service's catalogue entry. Without one, it keeps those that its file has.
pub(crate) fn derive(config: &mut Config, entry: Option<&ServiceEntry>) {
    if entry.is_some() || !has_runtime(config) {
        remove_where(config, |_| true);
    }
    // A file may be the output of `nats consumer info`, whose positions belong to another consumer.
    for (name, subscriber) in DeclaredSubscriber::all(config) {
        insert(config, &name, &DeclaredSubscriber { since: None, ..subscriber });
    }
    let Some(entry) = entry.filter(|_| has_runtime(config)) else { return };
    for Reaction { subscriber, on, majors, lifts, .. } in &entry.reactions {
        let mut majors = [&lifts[..], &majors[..]].concat();
        majors.sort_unstable();
        majors.dedup();
        insert(config, subscriber, &DeclaredSubscriber { event: on.clone(), majors, since: None });
    }
}

/// Has a consumer deliver every major version of its events, also if its file is an earlier release's or is written by hand.
pub(crate) fn deliver_any_version(config: &mut Config) {
    if has_runtime(config) {
        widen(config, filters(config).iter().map(|filter| in_any_version(filter)).collect());
    }
}

/// Whether a consumer has a filter for a single major version.
pub(crate) fn selects_versions(config: &Config) -> bool {
    filters(config).iter().any(|filter| in_any_version(filter) != *filter)
}

/// Adds what the server has and no file can: each subscriber's `since`, until when it is awaited, and the subscribers that the
/// files lack. Those are no longer awaited, so a rollback releases the keys that wait for them.
pub(crate) fn merged(mut declaration: Declaration, live: &Live) -> Declaration {
    let kept = kept(&declaration, live);
    for (service, config) in declaration.consumers.iter_mut().filter(|(_, config)| has_runtime(config)) {
        let mut wanted = DeclaredSubscriber::all(config);
        let Some(consumer) = live.consumers.get(service) else { continue };
        for (name, living) in DeclaredSubscriber::all(consumer) {
            let is_kept = kept.iter().any(|kept| kept.service == *service && kept.subscriber == name);
            if !is_kept && let Some(until) = awaited_until(config, &name).or_else(|| awaited_until(consumer, &name)) {
                set_metadata(config, format!("{AWAITED_PREFIX}{name}"), until);
            }
            match wanted.remove(&name) {
                Some(wanted) if wanted.event == living.event => {
                    insert(config, &name, &DeclaredSubscriber { since: living.since, ..wanted });
                }
                Some(_) => {}
                None => {
                    insert(config, &name, &living);
                    widen(config, vec![living.filter()]);
                }
            }
        }
    }
    declaration
}

/// The subscribers that [`merged`] keeps. Of files that name no subscribers, only a missing filter shows that one is gone.
pub(crate) fn kept(declaration: &Declaration, live: &Live) -> Vec<Kept> {
    let mut kept = Vec::new();
    for (service, config) in declaration.consumers.iter().filter(|(_, config)| has_runtime(config)) {
        let wanted = DeclaredSubscriber::all(config);
        for (name, living) in live.consumers.get(service).map(DeclaredSubscriber::all).unwrap_or_default() {
            let is_filtered_out = living.filters().iter().any(|filter| !delivers(config, filter));
            if !wanted.contains_key(&name) && (is_filtered_out || !wanted.is_empty()) {
                kept.push(Kept { service: service.clone(), subscriber: name });
            }
        }
    }
    kept
}

/// The subscribers that are new to their existing consumers. One that has changed its event is new too.
pub(crate) fn added(declaration: &Declaration, live: &Live) -> Vec<Added> {
    let mut added = Vec::new();
    for (service, config) in &declaration.consumers {
        let Some(living) = live.consumers.get(service).map(DeclaredSubscriber::all) else { continue };
        for (name, subscriber) in DeclaredSubscriber::all(config) {
            if living.get(&name).is_none_or(|living| living.event != subscriber.event) {
                added.push(Added { service: service.clone(), name, subscriber });
            }
        }
    }
    added
}

/// The subscribers of the files that were last applied to a consumer, without those that it only keeps. If that is not on record,
/// all that it declares.
pub(crate) fn last_applied(service: &str, live: &Live, installed: &Installed) -> BTreeMap<String, DeclaredSubscriber> {
    let mut declared = live.consumers.get(service).map(DeclaredSubscriber::all).unwrap_or_default();
    let file = installed.owner_of(AssetKind::Consumer, service).and_then(|record| record.nats.consumers.get(service));
    if let Some(applied) = file.map(DeclaredSubscriber::all).filter(|applied| !applied.is_empty()) {
        declared.retain(|name, _| applied.contains_key(name));
    }
    declared
}

/// Gives a subscriber its place in the key order until a time, whether or not a replica has it.
pub(crate) fn await_until(config: &mut Config, name: &str, until: Timestamp) {
    if KeyOrder::of(config).includes(name) {
        set_metadata(config, format!("{AWAITED_PREFIX}{name}"), until.to_string().into());
    }
}

/// Whether the declaration awaits a subscriber that its existing consumer does not await yet.
pub(crate) fn begins_to_await(declaration: &Declaration, live: &Live) -> bool {
    declaration.consumers.iter().any(|(service, config)| {
        let Some(living) = live.consumers.get(service) else { return false };
        let is_new =
            |name: &String| awaited_until(config, name).is_some_and(|until| Some(until) != awaited_until(living, name));
        DeclaredSubscriber::all(config).keys().any(is_new)
    })
}

fn awaited_until(config: &Config, name: &str) -> Option<Value> {
    config.get("metadata")?.get(format!("{AWAITED_PREFIX}{name}")).cloned()
}

impl Added {
    /// Whether a consumer of an earlier release, which has no entries, has been delivering to this subscriber. `installed` is the
    /// catalogue that was last applied.
    pub(crate) fn is_adopted(&self, live: &Live, installed: &[ServiceEntry]) -> bool {
        let is_it = |reaction: &Reaction| reaction.subscriber == self.name && reaction.on == self.subscriber.event;
        let entry = installed.iter().find(|entry| entry.service == self.service);
        live.consumers.get(&self.service).is_some_and(|config| {
            DeclaredSubscriber::all(config).is_empty()
                && self.subscriber.filters().iter().any(|filter| delivers(config, filter))
                && entry.is_none_or(|entry| entry.reactions.iter().any(is_it))
        })
    }

    /// Declares it in its consumer's configuration as of a stream sequence.
    pub(crate) fn set_since(&self, config: &mut Config, sequence: u64) {
        insert(config, &self.name, &DeclaredSubscriber { since: Some(sequence), ..self.subscriber.clone() });
    }
}

/// Removes a subscriber's entry, and those of its filters that neither another subscriber nor the consumer's `file` has. Returns
/// the removed filters.
pub fn retire(config: &mut Config, name: &str, file: Option<&Config>) -> Vec<String> {
    let mut others = DeclaredSubscriber::all(config);
    let own = others.remove(name).map(|subscriber| subscriber.filter());
    remove_where(config, |declared| declared == name);
    let mut needed = file.map(filters).unwrap_or_default();
    needed.extend(others.values().flat_map(DeclaredSubscriber::filters));
    let is_unused = |filter: &String| {
        let filter = in_any_version(filter);
        own.as_ref() == Some(&filter) && !needed.iter().any(|needed| covers(&filter, needed))
    };
    let (removed, remaining): (Vec<String>, Vec<String>) = filters(config).into_iter().partition(is_unused);
    // A consumer without filters would receive every event.
    if remaining.is_empty() {
        return Vec::new();
    }
    set_filters(config, remaining);
    removed
}

/// A program that consumes without the runtime parks nothing, so its subscribers are not declared.
pub(crate) fn has_runtime(config: &Config) -> bool {
    config.get("metadata").is_none_or(should_answer)
}

fn insert(config: &mut Config, name: &str, subscriber: &DeclaredSubscriber) {
    set_metadata(config, format!("{SUBSCRIBER_PREFIX}{name}"), subscriber.to_value());
}

pub(crate) fn set_metadata(config: &mut Config, key: String, value: Value) {
    let metadata = config.entry("metadata").or_insert(Value::Null);
    if metadata.is_null() {
        *metadata = json!({});
    }
    // Metadata of another type is refused with the plan.
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.insert(key, value);
    }
}

fn remove_where(config: &mut Config, is_removed: impl Fn(&str) -> bool) {
    if let Some(metadata) = config.get_mut("metadata").and_then(Value::as_object_mut) {
        for prefix in [SUBSCRIBER_PREFIX, AWAITED_PREFIX] {
            metadata.retain(|key, _| !key.strip_prefix(prefix).is_some_and(&is_removed));
        }
    }
}

/// A consumer's filters; none if it receives every event.
pub(crate) fn filters(config: &Config) -> Vec<String> {
    let several = list(config, "filter_subjects").iter().filter_map(Value::as_str);
    several.chain(text(config, "filter_subject")).map(str::to_owned).collect()
}

fn set_filters(config: &mut Config, filters: Vec<String>) {
    config.remove("filter_subject");
    config.insert("filter_subjects".to_owned(), filters.into());
}

fn delivers(config: &Config, wanted: &str) -> bool {
    let filters = filters(config);
    filters.is_empty() || filters.iter().any(|filter| covers(filter, wanted))
}

/// Adds filters. The server refuses two that overlap, so each replaces the narrower ones.
fn widen(config: &mut Config, wanted: Vec<String>) {
    for filter in wanted {
        if !delivers(config, &filter) {
            let mut all = filters(config);
            all.retain(|narrower| !covers(&filter, narrower));
            all.push(filter);
            set_filters(config, all);
        }
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service;
        let subscriber = Escaped(&self.subscriber);
        write!(
            f,
            "consumer {service}: keeps the subscriber {subscriber}, which the files no longer have\n  \
             its deliveries wait for a build that has it; if it is gone for good, run \
             `meshctl subscribers retire {service} {subscriber}`"
        )
    }
}

#[cfg(test)]
mod tests;
