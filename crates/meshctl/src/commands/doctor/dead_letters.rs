//! Checks whether a service has dead letters. Those caused by a database rollback fail the check, because their keys reject
//! requests until an operator acts.

use std::collections::BTreeMap;

use client::broker::{Broker, RequestError};
use client::dead_letters::{Waiting, waiting};

use super::{Check, Finding};

const DIVERGED: &str = "diverged";

pub(super) async fn check(broker: &Broker, service: &str) -> Check {
    let list = format!("`meshctl dead list --service {service}");
    let name = format!("dead letters of {service}");
    match read(broker, service).await {
        Ok((all, _)) if all.letters.is_empty() => Check::ok(name, "none"),
        Ok((all, 0)) => {
            let remedy = format!("look with {list}`, then redrive or discard those that are not retried automatically");
            Check::warning(Finding::DeadLettersWaiting, name, by_reason(&all), remedy)
        }
        Ok((_, diverged)) => {
            let detail = format!("{diverged} diverged after a rollback of the database, and wait for a person");
            let remedy = format!(
                "look with {list} --reason diverged`; restore what is missing and redrive them, or repair the rows and discard \
                 them (docs/failover.md)"
            );
            Check::failed(Finding::DeadLettersDiverged, name, detail, remedy)
        }
        Err(error) => {
            let remedy = "look in its log, and at its store";
            Check::warning(Finding::DeadLettersUnknown, name, format!("cannot be listed: {error}"), remedy)
        }
    }
}

/// The dead letters, and how many of them diverged.
async fn read(broker: &Broker, service: &str) -> Result<(Waiting, usize), RequestError> {
    let all = waiting(broker, service, None).await?;
    let diverged = if all.is_cut {
        waiting(broker, service, Some(DIVERGED)).await?.letters.len()
    } else {
        all.letters.iter().filter(|letter| letter.reason == DIVERGED).count()
    };
    Ok((all, diverged))
}

fn by_reason(all: &Waiting) -> String {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for letter in &all.letters {
        *counts.entry((&letter.state, &letter.reason)).or_default() += 1;
    }
    let counts: Vec<String> =
        counts.iter().map(|((state, reason), count)| format!("{count} {state} ({reason})")).collect();
    format!("{}{}", counts.join(", "), if all.is_cut { ", and more" } else { "" })
}
