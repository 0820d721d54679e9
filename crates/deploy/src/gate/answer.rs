//! The answer to "can I deploy?", as `plan` and `apply` print it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cli_base::output::Escaped;
use client::declarations::Override;
use envelope::Timestamp;
use serde::Serialize;

use super::harm::Harm;

/// A deployment's effect on the subscribers in a mesh.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Answer {
    /// The hash of each service's declaration that the deployment changes.
    pub(super) changed: BTreeMap<String, String>,
    /// The harms that the deployment introduces.
    pub(super) harms: Vec<Introduced>,
    /// The services that lack schemas or needs.
    pub(super) unchecked: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Introduced {
    #[serde(flatten)]
    pub(super) harm: Harm,
    /// The service whose new declaration does the harm.
    pub(super) by: String,
    /// The hash of that declaration.
    pub(super) hash: String,
    pub(super) decision: Decision,
    /// How to avoid the harm.
    pub(super) sequence: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Decision {
    Refused,
    /// The declaration was in force recently.
    Rollback,
    Overridden,
    /// The harm is not certain.
    Warning,
}

impl Answer {
    pub(crate) fn refuses(&self) -> bool {
        self.decided(Decision::Refused).next().is_some()
    }

    /// The records of the overrides that the deployment needs.
    pub(crate) fn overrides(&self, at: Timestamp) -> Vec<Override> {
        let mut harmed: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for Introduced { harm, by, hash, .. } in self.decided(Decision::Overridden) {
            let subscriber = format!("{}/{}", harm.service, harm.subscriber);
            harmed.entry((by.clone(), hash.clone())).or_default().insert(subscriber);
        }
        let record = |((service, hash), harmed)| Override { service, hash, at, harmed: Vec::from_iter(harmed) };
        harmed.into_iter().map(record).collect()
    }

    fn decided(&self, decision: Decision) -> impl Iterator<Item = &Introduced> {
        self.harms.iter().filter(move |it| it.decision == decision)
    }
}

/// Refusals come last, because Kubernetes shows only the end of a failed Job's log.
impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.unchecked.is_empty() {
            let names = Vec::from_iter(self.unchecked.iter().cloned()).join(", ");
            writeln!(f, "unchecked, for lack of schemas or needs: {}", Escaped(&names))?;
        }
        for (decision, label) in [
            (Decision::Warning, "warning"),
            (Decision::Rollback, "accepted as a rollback"),
            (Decision::Overridden, "overridden"),
            (Decision::Refused, "REFUSED"),
        ] {
            let mut harms = self.decided(decision).peekable();
            while let Some(Introduced { harm, sequence, .. }) = harms.next() {
                writeln!(f, "{label}: after this change, {harm}")?;
                let is_avoidable = matches!(decision, Decision::Refused | Decision::Warning);
                let is_repeated = harms.peek().is_some_and(|next| next.sequence == *sequence);
                if let Some(sequence) = sequence.as_ref().filter(|_| is_avoidable && !is_repeated) {
                    writeln!(f, "  safe sequence: {}", Escaped(sequence))?;
                }
            }
        }
        let hashes: BTreeSet<&str> = self.decided(Decision::Refused).map(|it| it.hash.as_str()).collect();
        if !hashes.is_empty() {
            let hashes = Vec::from_iter(hashes).join(",");
            writeln!(f, "to accept the harm, pass --override {hashes} (provisioning.override in the chart `service`)")?;
        }
        Ok(())
    }
}
