//! `subscribers list`, and the text of a subscriber's state.

use std::fmt;

use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format, say, table};
use client::broker::Broker;
use client::replicas::Replicas;
use client::{STREAM, dead_letters, services};
use futures_util::future::join_all;
use protocol::Reply;
use protocol::subscriber::{ListRequest, Subscriber, Subscribers};
use serde::Serialize;

use crate::commands::received::Received;

#[derive(Serialize)]
struct Listed {
    services: Vec<Received<Reply<Subscribers>>>,
    /// The declared subscribers that the answering replica lacks.
    absent: Vec<Absent>,
}

#[derive(Serialize)]
struct Absent {
    service: String,
    name: String,
    /// Counted up to 10,000.
    parked: usize,
    /// The number of other replicas that have it.
    replicas: usize,
}

pub(super) async fn run(broker: &Broker, service: Option<&str>, format: Format) -> anyhow::Result<Outcome> {
    let asked = services::ask(broker, service, &ListRequest {}).await?;
    let mut listed = Listed { services: asked.answered.into_values().collect(), absent: Vec::new() };
    if !asked.missing.jetstream_away {
        for found in join_all(listed.services.iter().map(|reply| absent(broker, reply))).await {
            match found {
                Ok(absent) => listed.absent.extend(absent),
                Err(error) => {
                    say(format_args!("warning: declared subscribers may be missing from the list: {error:#}"));
                }
            }
        }
    }
    format.print(&listed)?;
    asked.missing.ended(Outcome::Yes)
}

async fn absent(broker: &Broker, reply: &Reply<Subscribers>) -> anyhow::Result<Vec<Absent>> {
    let service = &reply.service;
    let mut declared = match broker.consumer_info(STREAM, service).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        info => info.map_err(|error| error.during(service))?.subscribers(),
    };
    declared.retain(|name, _| reply.content.subscribers.iter().all(|it| it.name != *name));
    if declared.is_empty() {
        return Ok(Vec::new());
    }
    let replicas = Replicas::of(broker, service).await?;
    let mut absent = Vec::new();
    // Where no replica has any subscriber, the program consumes without the runtime.
    for name in declared.into_keys().filter(|_| replicas.consuming() > 0) {
        let waiting =
            dead_letters::of_subscriber(broker, service, &name).await.map_err(|error| error.during(service))?;
        let parked = waiting.letters.iter().filter(|letter| letter.state == "parked").count();
        absent.push(Absent { service: service.clone(), replicas: replicas.having(&name), name, parked });
    }
    Ok(absent)
}

fn state(subscriber: &Subscriber) -> String {
    subscriber.pause.as_ref().map_or_else(|| "running".to_owned(), |pause| format!("{pause} (since {})", pause.since))
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = vec![["SERVICE", "SUBSCRIBER", "LIMIT", "PARKED", "STATE"].map(str::to_owned)];
        for reply in &self.services {
            for it in &reply.content.subscribers {
                let limit = it.rate_limit.as_deref().unwrap_or("-").to_owned();
                rows.push([reply.service.clone(), it.name.clone(), limit, it.parked.to_string(), state(it)]);
            }
        }
        for Absent { service, name, parked, replicas } in &self.absent {
            let state = match replicas {
                0 => "declared, but no replica has it".to_owned(),
                some => format!("only on {some} replica(s)"),
            };
            rows.push([service.clone(), name.clone(), "-".to_owned(), parked.to_string(), state]);
        }
        f.write_str(&table("", rows))?;
        for reply in &self.services {
            for it in &reply.content.subscribers {
                if let Some(reason) = &it.runs_alone {
                    write!(f, "\n{}/{} runs alone: {}", reply.service, Escaped(&it.name), Escaped(reason))?;
                }
            }
            for omission in &reply.content.omissions {
                write!(f, "\n{}/{}: {}", reply.service, Escaped(&omission.name), Escaped(&omission.detail))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Received<Reply<Subscriber>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let it = &self.content;
        write!(f, "{}/{} is {}; {} deliveries are parked", self.service, it.name, Escaped(state(it)), it.parked)
    }
}
