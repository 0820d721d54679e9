//! `dead redrive --rehearse`: has each service run the redrive and roll it back.

use std::collections::BTreeMap;
use std::fmt;

use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format};
use client::broker::Broker;
use client::control;
use client::services::{Asked, Missing};
use protocol::Reply;
use protocol::dead::Filter;
use protocol::rehearsal::{Rehearsal, RehearseRequest, Rehearsed};
use serde::Serialize;

use crate::commands::received::Received;

#[derive(Serialize)]
struct Rehearsals {
    services: Vec<Received<Reply<Rehearsal>>>,
}

pub(super) async fn run(
    broker: &Broker,
    filters: BTreeMap<String, Filter>,
    missing: Missing,
    format: Format,
) -> anyhow::Result<Outcome> {
    let mut asked = Asked::without(missing);
    for (service, filter) in filters {
        let answer = control::ask_as(broker, &service, &RehearseRequest { filter }).await;
        asked.take(service, answer);
    }
    let rehearsals = Rehearsals { services: asked.answered.into_values().collect() };
    format.print(&rehearsals)?;
    let succeeds = |it: &Rehearsal| it.not_run + it.left_out == 0 && it.letters.iter().all(Rehearsed::would_settle);
    asked.missing.ended(Outcome::from_answer(rehearsals.services.iter().all(|reply| succeeds(&reply.content))))
}

impl fmt::Display for Rehearsals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Reply { service, build, content, .. } in self.services.iter().map(|reply| &reply.parsed) {
            for Rehearsed { id, subscriber, outcome, detail, events } in &content.letters {
                let separator = if detail.is_empty() { "" } else { ": " };
                writeln!(f, "{service}/{id}, {subscriber} in build {build}: {outcome}{separator}{}", Escaped(detail))?;
                for event in events {
                    let due = event.due_at.map(|time| format!(" at {time}")).unwrap_or_default();
                    writeln!(f, "  would publish {}{due}: {}", event.event_type, Escaped(&event.body))?;
                }
            }
            if content.not_run > 0 {
                writeln!(f, "{service}: {} more were not run; select fewer to rehearse them", content.not_run)?;
            }
            if content.left_out > 0 {
                writeln!(f, "{service}: a redrive would leave out {}; --dry-run says why", content.left_out)?;
            }
        }
        let count: usize = self.services.iter().map(|reply| reply.content.letters.len()).sum();
        write!(
            f,
            "rehearsed {count} dead letters, and rolled back their transactions; a write or a call outside those is not undone"
        )
    }
}
