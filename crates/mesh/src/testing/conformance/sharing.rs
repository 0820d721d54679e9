//! A backlog is handled in shared transactions: the outcome has to be the same.

use std::collections::HashSet;

use envelope::RawMessage;

use super::repeats::Handling;
use super::trial::Trial;
use super::{Checked, Rule};
use crate::delivery::Verdict;

/// A busy machine can make any handler too slow for a shared transaction, so one try proves nothing.
const TRIES_MAX: u32 = 5;

pub(super) async fn check<G>(trial: &Trial<G>, messages: &[RawMessage], handled: &Handling) -> Checked {
    if !trial.may_share() {
        return Ok(());
    }
    let mut verdicts = Vec::new();
    let mut has_shared = false;
    for group in groups(trial, messages) {
        let shared = share(trial, &group).await;
        has_shared |= shared.iter().any(Option::is_some);
        // As in a service, the deliveries that the batch has left run alone.
        for (message, verdict) in group.iter().zip(shared) {
            verdicts.push(match verdict {
                Some(verdict) => verdict,
                None => trial.deliver(message, false).await,
            });
        }
    }
    // A handler that has turned out not to be plain is never tried in a batch again.
    if !has_shared && trial.may_share() {
        let seen = "every sample fails or is too slow there, and would run twice under load: fix the handler, or let it opt out \
                    with `shares_transactions = false`";
        return trial.broken(Rule::Shared, seen);
    }
    for ((shared, alone), n) in verdicts.iter().zip(&handled.verdicts).zip(1..) {
        if shared != alone {
            return trial.broken(Rule::Shared, format!("sample {n} ended as {shared:?} instead of {alone:?}"));
        }
    }
    match handled.effect.stable_difference(&trial.snapshot().await?) {
        Some(difference) => trial.broken(Rule::Shared, difference),
        None => Ok(()),
    }
}

/// Delivers a group in one transaction, and tries again if that settles none of it.
async fn share<G>(trial: &Trial<G>, group: &[&RawMessage]) -> Vec<Option<Verdict>> {
    for _ in 0..TRIES_MAX {
        let verdicts = trial.deliver_batch(group).await;
        if verdicts.iter().any(Option::is_some) {
            return verdicts;
        }
    }
    vec![None; group.len()]
}

/// In order, and no key twice in one group, as the consumer does it.
fn groups<'a, G>(trial: &Trial<G>, messages: &'a [RawMessage]) -> Vec<Vec<&'a RawMessage>> {
    let mut groups: Vec<Vec<&RawMessage>> = vec![Vec::new()];
    let mut keys = HashSet::new();
    for message in messages {
        if !keys.insert(trial.incoming(message, false).key().to_owned()) {
            keys.clear();
            keys.insert(trial.incoming(message, false).key().to_owned());
            groups.push(Vec::new());
        }
        if let Some(group) = groups.last_mut() {
            group.push(message);
        }
    }
    groups
}
