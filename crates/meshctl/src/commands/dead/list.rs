//! `dead list`: lists the services' dead letters, one page at a time.

use std::fmt;

use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, table};
use client::broker::Broker;
use client::services::{self, Asked, Missing};
use protocol::Reply;
use protocol::dead::{ListRequest, Page, Summary};
use serde::Serialize;
use serde_json::Value;

use super::select::Filter;
use crate::commands::received::Received;

/// The arguments of `dead list`.
#[derive(Debug, Clone, Args)]
pub(crate) struct List {
    #[command(flatten)]
    filter: Filter,
    /// Page size, for each service
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=200))]
    limit: u16,
    /// Continue after the dead letter with this id; needs --service
    #[arg(long, value_name = "NUMBER", requires = "service")]
    cursor: Option<i64>,
}

/// The merged replies of all services.
#[derive(Debug, Default, Serialize)]
struct DeadLetterList {
    letters: Vec<DeadLetterRow>,
    /// The cursors of the services that have more pages.
    more: Vec<More>,
    /// The services that did not answer.
    #[serde(flatten)]
    missing: Missing,
}

/// One row of the list. Its JSON is the service's, with the service's name added.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct DeadLetterRow {
    json: Value,
    #[serde(skip)]
    name: String,
    #[serde(skip)]
    summary: Summary,
}

#[derive(Debug, Serialize)]
struct More {
    service: String,
    cursor: i64,
}

impl List {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let filter = self.filter.look_up(broker).await?;
        let request = ListRequest { filter: filter.for_service(), limit: Some(self.limit), cursor: self.cursor };
        let asked = services::ask(broker, self.filter.service.as_deref(), &request).await?;
        let all = DeadLetterList::of(asked);
        format.print(&all)?;
        all.missing.ended(Outcome::from_answer(all.nothing_waits()))
    }
}

impl DeadLetterList {
    fn of(asked: Asked<Received<Reply<Page>>>) -> Self {
        let mut all = Self { missing: asked.missing, ..Self::default() };
        asked.answered.into_iter().for_each(|(service, page)| all.take(&service, page));
        all
    }

    fn take(&mut self, service: &str, page: Received<Reply<Page>>) {
        for (index, summary) in page.parsed.content.letters.into_iter().enumerate() {
            let mut json = page.json["letters"][index].clone();
            if let Some(fields) = json.as_object_mut() {
                fields.insert("service".to_owned(), service.into());
            }
            self.letters.push(DeadLetterRow { json, name: format!("{service}/{}", summary.id), summary });
        }
        self.more.extend(page.parsed.content.next_cursor.map(|cursor| More { service: service.to_owned(), cursor }));
    }

    /// Whether no dead letter needs action. False if there are more pages, which may hold one that does.
    fn nothing_waits(&self) -> bool {
        self.more.is_empty() && self.letters.iter().all(|letter| letter.summary.state == "discarded")
    }
}

impl fmt::Display for DeadLetterList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.letters.is_empty() {
            return f.write_str("no dead letters");
        }
        let head = ["ID", "STATE", "REASON", "SUBSCRIBER", "EVENT", "KEY", "TRIES", "STORED AT"].map(str::to_owned);
        f.write_str(&table("", std::iter::once(head).chain(self.letters.iter().map(row))))?;
        for More { service, cursor } in &self.more {
            writeln!(f, "there are more of {service}: repeat this with --service {service} --cursor {cursor}")?;
        }
        Ok(())
    }
}

fn row(DeadLetterRow { json, name, summary }: &DeadLetterRow) -> [String; 8] {
    let Summary { state, reason, subscriber, event_type, key, attempts, .. } = summary;
    let stored_at = json["kept_at"].as_str().unwrap_or_default();
    [name.as_str(), state, reason, subscriber, event_type, key, &attempts.to_string(), stored_at].map(str::to_owned)
}

/// The usage error for a dead letter that does not exist.
pub(super) fn not_found(name: &str) -> anyhow::Error {
    Failure::usage(format!("there is no dead letter {name}: it may be settled by now"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn page(next_cursor: &Value) -> Received<Reply<Page>> {
        serde_json::from_value(json!({
            "service": "payments", "build": "1",
            "letters": [{
                "id": 17, "subscriber": "charge-customer", "event_id": Uuid::from_u128(1),
                "event_type": "orders.order_created.v1", "key": "k1", "flow_id": null, "state": "dead", "reason": "rejected",
                "detail": "no", "attempts": 10, "kept_at": "2026-01-31T09:30:00Z", "stream_sequence": 3
            }],
            "next_cursor": next_cursor
        }))
        .unwrap()
    }

    #[test]
    fn the_table_lists_dead_letters_and_the_next_cursor() {
        let mut letters = DeadLetterList::default();
        letters.take("payments", page(&json!(17)));
        let expected = "\
ID           STATE  REASON    SUBSCRIBER       EVENT                    KEY  TRIES  STORED AT
payments/17  dead   rejected  charge-customer  orders.order_created.v1  k1   10     2026-01-31T09:30:00Z
there are more of payments: repeat this with --service payments --cursor 17
";
        assert_eq!(letters.to_string(), expected);
        let json = serde_json::to_value(&letters).unwrap();
        assert_eq!(
            (&json["letters"][0]["service"], &json["letters"][0]["stream_sequence"]),
            (&json!("payments"), &json!(3))
        );
        assert_eq!(DeadLetterList::default().to_string(), "no dead letters");
    }

    #[test]
    fn a_truncated_list_does_not_count_as_resolved() {
        let listed = |state: &str, next_cursor: &Value| {
            let mut page = page(next_cursor);
            page.parsed.content.letters[0].state = state.to_owned();
            let mut letters = DeadLetterList::default();
            letters.take("payments", page);
            letters.nothing_waits()
        };
        assert!(DeadLetterList::default().nothing_waits());
        assert!(listed("discarded", &json!(null)));
        assert!(!listed("dead", &json!(null)));
        assert!(!listed("discarded", &json!(17)), "the others may be dead");
    }
}
