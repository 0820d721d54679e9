//! `new saga`: generates a join with a deadline and compensation, with its events and a test.

use std::collections::HashSet;
use std::path::PathBuf;

use clap::Args;
use cli_base::outcome::Failure;
use heck::ToSnakeCase;
use project::Project;

use super::changes::Changes;
use super::event::{self, Key};
use super::library::Code;
use super::lookup::Source;
use super::name::Name;
use super::subscriber::{Consumed, string_literal};
use super::{fill, source_file, template};
use crate::sync::sample;

/// Names that a saga's file uses.
const IMPORTED: [&str; 6] = ["Decision", "Default", "Duration", "Effects", "Join", "Saga"];
/// The generated test delivers the parts in every order.
const PARTS_MAX: usize = 8;

#[derive(Debug, Clone, Args)]
pub(super) struct NewSaga {
    /// The saga's name, such as booking; its state is stored under it, so it must not change later
    #[arg(value_parser = Name::parse)]
    name: Name,
    /// The service that runs it
    #[arg(long)]
    service: String,
    /// The event that starts its deadline: TripRequested, or trips.trip_requested
    #[arg(long, value_name = "EVENT")]
    on: String,
    /// The events that it waits for, with the same key: FlightBooked,HotelBooked
    #[arg(long, value_name = "EVENTS", value_delimiter = ',', required = true)]
    join: Vec<String>,
    /// The events that cancel it: FlightRefused,HotelRefused
    #[arg(long, value_name = "EVENTS", value_delimiter = ',')]
    cancel_on: Vec<String>,
    /// For events that this project lacks: also pull another project's contracts from its folder; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(super) from: Vec<PathBuf>,
}

impl NewSaga {
    pub(super) fn changes(&self, project: &Project) -> anyhow::Result<Changes> {
        let Self { name, service, .. } = self;
        let mut changes = Changes::new(&project.root);
        let module = name.snake();
        let camel = name.camel();
        if !project.service(service)?.database {
            return Err(Failure::usage(format!("{service} has no database for a saga's state: name another service")));
        }
        if IMPORTED.contains(&camel.as_str()) {
            return Err(Failure::usage(format!("`{camel}` is taken: name the saga after what it coordinates")));
        }
        if self.join.len() > PARTS_MAX {
            return Err(Failure::usage(format!("--join takes at most {PARTS_MAX} events: add the others by hand")));
        }
        let sources = self.sources(project)?;
        if let Some(code) = Code::of(project, service)? {
            return code.add_saga(&mut changes, name, &sources, self.join.len()).map(|()| changes);
        }
        let main = source_file::of_service(project, service)?;
        let consumed = sources.iter().map(|source| source.consumed(&mut changes, project));
        let consumed = consumed.collect::<anyhow::Result<Vec<_>>>()?;
        let start = &consumed[0];
        let (parts, failures) = consumed[1..].split_at(self.join.len());
        let key = Key::like(&start.schema, None);
        let own = ["Expired", "Completed", "Cancelled"].map(|ending| format!("{camel}{ending}"));
        for event in own.into_iter().chain(parts.iter().map(|part| self.revoked(part))) {
            event::add(&mut changes, project, &Name::of_saga_event(&event)?, service, &key)?;
        }
        let path = main.with_file_name(format!("{module}.rs"));
        changes.create(&path, self.code(start, parts, failures, &key));
        changes.edit(&main, |text| {
            let text = source_file::add_call(text, service, &format!(".saga::<{module}::{camel}>()"))?;
            Ok(source_file::add_item(&text, "mod ", &format!("mod {module};")))
        })?;
        let path = path.strip_prefix(&project.root).unwrap_or(&path).display();
        let revoked = Vec::from_iter(parts.iter().map(|part| self.revoked(part))).join(", ");
        changes.next = format!("Next: set the deadline in {path}, and undo each part in a subscriber of {revoked}.");
        Ok(changes)
    }

    /// Finds the events of `--on`, `--join` and `--cancel-on`, in that order.
    fn sources(&self, project: &Project) -> anyhow::Result<Vec<Source>> {
        let mut sources = Vec::new();
        let mut seen = HashSet::new();
        let mut names = HashSet::new();
        for on in [&self.on].into_iter().chain(&self.join).chain(&self.cancel_on) {
            let here = Source { on: on.trim().to_owned(), from: Vec::new(), key: None, step: None };
            let named = Source { from: self.from.clone(), ..here.clone() };
            let source = match here.find(project) {
                Ok(found) if project.service(&found.event_type.domain).is_ok() || !named.is_foreign(project)? => here,
                _ => named,
            };
            let event = source.find(project)?.event_type;
            if !seen.insert(event.qualified_name()) {
                return Err(Failure::usage(format!("`{on}` is named twice: a saga has one step for each event")));
            }
            let step = format!("{}-on-{}", self.name.kebab(), event.qualified_name().replace(['.', '_'], "-"));
            let is_namesake = !names.insert(event.name.clone());
            sources.push(Source { step: is_namesake.then_some(step), ..source });
        }
        Ok(sources)
    }

    /// The event that asks to undo a part.
    fn revoked(&self, part: &Consumed) -> String {
        format!("{}Revoked{}", self.name.camel(), part.camel)
    }

    fn code(&self, start: &Consumed, parts: &[Consumed], failures: &[Consumed], key: &Key) -> String {
        let key_of = |event: &Consumed| event.schema["x-event"]["key"].as_str().unwrap_or_default().to_owned();
        let each = |events: &[Consumed], template: &str| -> String {
            let filled = |event: &Consumed| {
                let mut sample = sample::of(&event.schema);
                sample[key_of(event)] = sample::of(&start.schema)[key_of(start)].take();
                let snake = event.camel.to_snake_case();
                let revoked = self.revoked(event);
                let sample = string_literal(&sample);
                let step = event.step.as_ref().map(|name| format!("\n        name = {name:?},")).unwrap_or_default();
                let template = fill(template, &[("step_name", &step)]);
                fill(&template, &[("Part", &event.camel), ("part", &snake), ("Revoked", &revoked), ("sample", &sample)])
            };
            events.iter().map(filled).collect()
        };
        let (named, failures): (Vec<_>, Vec<_>) = failures.iter().cloned().partition(|event| event.step.is_some());
        let steps =
            each(parts, template!("service/saga_step.rs.in")) + &each(&named, template!("service/saga_failure.rs.in"));
        let Key { ident, rust_type, .. } = key;
        let revocation =
            "        effects.publish_if(decision.undoes(\"{{part}}\"), events::{{Revoked}} { {{key}} });\n";
        let sample = "        let {{part}}: events::{{Part}} = serde_json::from_str({{sample}}).unwrap();\n";
        fill(
            template!("service/saga.rs.in"),
            &[
                ("names", each(parts, "\"{{part}}\", ").trim_end_matches(", ")),
                ("steps", &steps),
                ("failures", &each(&failures, "events::{{Part}} | ")),
                ("revoked", &each(parts, ", events::{{Revoked}}")),
                ("revocations", &each(parts, revocation)),
                ("samples", &each(parts, sample)),
                ("sample_list", &each(parts, "&{{part}}, ")),
                ("Start", &start.camel),
                ("Saga", &self.name.camel()),
                ("saga", &self.name.kebab()),
                ("parameter", &format!("{ident}: {rust_type}")),
                ("key", &if *rust_type == "String" { format!("{ident}: {ident}.clone()") } else { ident.clone() }),
            ],
        )
    }
}
