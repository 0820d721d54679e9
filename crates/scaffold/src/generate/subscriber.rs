//! `new subscriber`: generates a subscriber with its test, and in Rust a table.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use cli_base::outcome::Failure;
use envelope::EventType;
use project::{Project, Service};
use serde_json::Value;

use super::changes::Changes;
use super::library::Code;
use super::lookup::{self, FoundEvent, Source};
use super::name::Name;
use super::source_file::read;
use super::{copy, event, fill, foreign, inert_json, source_file, template};
use crate::sync::{sample, types};

/// Names that a subscriber's file imports or uses.
const IMPORTED: [&str; 9] = ["Failure", "Handled", "Kv", "Ok", "Publishes", "Received", "Result", "Subscriber", "Tx"];

#[derive(Debug, Clone, Args)]
pub(super) struct NewSubscriber {
    /// The subscriber's name, such as send-confirmation; the inbox deduplicates by it, so it must not change later
    #[arg(value_parser = Name::parse)]
    name: Name,
    /// The service that runs it
    #[arg(long)]
    service: String,
    #[command(flatten)]
    pub(super) source: Source,
}

/// The event that is subscribed to.
#[derive(Clone)]
pub(super) struct Consumed {
    /// The name of its type in the `events` crate.
    pub(super) camel: String,
    pub(super) schema: Value,
    /// See [`Source::step`].
    pub(super) step: Option<String>,
    sample: Sample,
}

#[derive(Clone)]
enum Sample {
    File(PathBuf),
    Body(Value),
}

impl Consumed {
    /// Returns the path to put after `use events::`, and the type's name in the subscriber's file.
    fn import(&self) -> (String, String) {
        let camel = &self.camel;
        if IMPORTED.contains(&camel.as_str()) {
            return (format!("{camel} as {camel}Event"), format!("{camel}Event"));
        }
        (camel.clone(), camel.clone())
    }
}

impl NewSubscriber {
    pub(super) fn changes(&self, project: &Project) -> anyhow::Result<Changes> {
        let Self { name, service, .. } = self;
        let mut changes = Changes::new(&project.root);
        let module = name.snake();
        let camel = name.camel();
        let kebab = name.kebab();
        let entries = project.catalogue()?.services.into_iter().filter(|entry| entry.service == *service);
        if entries.flat_map(|entry| entry.reactions).any(|reaction| reaction.subscriber == kebab) {
            return Err(Failure::usage(format!("{service} has a subscriber `{kebab}` already: choose another name")));
        }
        match Code::of(project, service) {
            Ok(Some(code)) => return code.add_subscriber(&mut changes, name, &self.source).map(|()| changes),
            Ok(None) => {}
            Err(no_source) => return self.type_alone(project)?.ok_or(no_source),
        }
        let main = source_file::of_service(project, service)?;
        let consumed = self.source.consumed(&mut changes, project)?;
        let (import, event) = consumed.import();
        if camel == event || IMPORTED.contains(&camel.as_str()) {
            return Err(Failure::usage(format!("`{camel}` is taken: name the subscriber after what it does")));
        }

        let package = main.ancestors().find(|folder| folder.join("Cargo.toml").is_file()).unwrap_or(&project.root);
        let table = format!("{module}_log");
        let database = project.service(service)?.database;
        let values = [
            ("import", &*import),
            ("Event", &event),
            ("function", module),
            ("subscriber", &kebab),
            ("table", &table),
            ("Context", if database { "Tx" } else { "Kv" }),
        ];
        let migrations = package.join("migrations");
        let code = if database && migrations.is_dir() {
            let migration = migrations.join(format!("{:04}_{module}.sql", last_migration(&migrations) + 1));
            changes.create(migration, fill(template!("service/subscriber.sql.in"), &values));
            let has_bed = read(&main.with_file_name("tests.rs")).is_ok_and(|text| text.contains("pub async fn bed()"));
            let test = if has_bed { self.test(project, package, &main, &consumed.sample) } else { String::new() };
            template!("service/subscriber.rs.in").to_owned() + &test
        } else {
            template!("service/subscriber_without_table.rs.in").to_owned()
        };
        let path = main.with_file_name(format!("{module}.rs"));
        changes.create(&path, fill(&code, &values));
        changes.edit(&main, |text| {
            let text = source_file::add_call(text, service, &format!(".subscribe({module}::{camel})"))?;
            Ok(source_file::add_item(&text, "mod ", &format!("mod {module};")))
        })?;
        let path = path.strip_prefix(&project.root).unwrap_or(&path).display();
        changes.next = format!("Next: write the handler in {path}, and run `meshctl dev`.");
        Ok(changes)
    }

    /// Gives a service whose source is unknown, such as a compiled one, the type of the event. `None` if `sync` generates none.
    fn type_alone(&self, project: &Project) -> anyhow::Result<Option<Changes>> {
        let service = project.service(&self.service)?;
        let Some(file) = &service.types else { return Ok(None) };
        let FoundEvent { event_type, schema, .. } = self.source.find(project)?;
        if types::is_of_package(project, &service.directory, &event_type) {
            return Ok(None);
        }
        let mut changes = Changes::new(&project.root);
        let name = self.source.copy_for(&mut changes, project, service, &event_type, &schema)?;
        changes.next = format!(
            "The `describe` of {} names no source file, so write the subscriber `{}` by hand.\n\
             `meshctl sync` generates the type of its event, {name}, in {}.",
            service.name,
            self.name.kebab(),
            file.strip_prefix(&project.root).unwrap_or(file).display()
        );
        Ok(Some(changes))
    }

    fn test(&self, project: &Project, package: &Path, main: &Path, sample: &Sample) -> String {
        // Tests run in the package's folder, but `include_str!` paths are relative to the source file.
        let from = |folder: &Path, path: &Path| {
            let up = folder.strip_prefix(&project.root).map_or(0, |inside| inside.components().count());
            path.strip_prefix(&project.root).map_or(path.to_owned(), |down| Path::new(&"../".repeat(up)).join(down))
        };
        let declared = |folder: PathBuf| from(package, &folder.join(format!("{}.json", self.service)));
        let sample = match sample {
            Sample::File(path) => format!("include_str!({:?})", from(main.parent().unwrap_or(package), path)),
            Sample::Body(body) => string_literal(body),
        };
        fill(
            template!("service/subscriber_test.rs.in"),
            &[
                ("catalogue", &declared(project.contracts.join("catalogue")).to_string_lossy()),
                ("consumer", &declared(project.nats.join("consumers")).to_string_lossy()),
                ("sample", &sample),
            ],
        )
    }
}

/// JSON as a Rust string literal.
pub(super) fn string_literal(body: &Value) -> String {
    let json = inert_json(body);
    if json.contains("\"#") || !json.is_ascii() { format!("{json:?}") } else { format!("r#\"{json}\"#") }
}

impl Source {
    /// Gives a service on a library a copy of the event's schema, and of its older versions. Returns the name of the event's type.
    pub(super) fn copy_for(
        &self,
        changes: &mut Changes,
        project: &Project,
        service: &Service,
        event_type: &EventType,
        schema: &Value,
    ) -> anyhow::Result<String> {
        let name = copy::add(changes, project, service, event_type, schema)?;
        self.offer_older_versions(project, event_type, |older, schema| {
            copy::add(changes, project, service, older, schema)
        })?;
        Ok(name)
    }

    /// Finds the event, and adds a Rust type for it when the project has none.
    pub(super) fn consumed(&self, changes: &mut Changes, project: &Project) -> anyhow::Result<Consumed> {
        let own = lookup::published(project)?;
        let FoundEvent { event_type, schema, sample: file } = self.find(project)?;
        let is_own = own.iter().any(|event| event.event_type.same_event(&event_type));
        let title = schema["title"].as_str().filter(|title| is_own && event::exports(project, title).unwrap_or(false));
        let camel = match title {
            Some(title) => title.to_owned(),
            None => foreign_type(changes, project, &event_type, &schema)?,
        };
        self.offer_older_versions(project, &event_type, |older, schema| foreign_type(changes, project, older, schema))?;
        Ok(Consumed {
            camel,
            sample: file.map_or_else(|| Sample::Body(sample::of(&schema)), Sample::File),
            schema,
            step: self.step.clone(),
        })
    }
}

/// Returns the type for an event that the project does not define, generating it unless an earlier subscriber already did.
pub(super) fn foreign_type(
    changes: &mut Changes,
    project: &Project,
    of: &EventType,
    schema: &Value,
) -> anyhow::Result<String> {
    let module = |name: &Name| project.root.join(event::EVENTS).with_file_name(format!("{}.rs", name.snake()));
    let mut has_other_version = false;
    for name in Name::candidates(of, false).chain(Name::candidates(of, true)) {
        let text = changes.text(module(&name)).unwrap_or_default();
        match foreign::event_type(&text) {
            Some(other) if other != *of => has_other_version |= other.same_event(of),
            _ if text.contains(&format!("domain = \"{}\"", of.domain)) => return Ok(name.camel()),
            _ => {}
        }
    }
    for name in Name::candidates(of, has_other_version) {
        let camel = name.camel();
        if !changes.has(&module(&name)) && !event::exports(project, &camel)? {
            event::add_module(changes, project, &name, foreign::module(of, &camel, schema))?;
            return Ok(camel);
        }
    }
    Err(Failure::usage(format!("{} has types with the names that {of} would get: rename one", event::EVENTS)))
}

fn last_migration(folder: &Path) -> u64 {
    let names = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.split('_').next()?.parse().ok()).max().unwrap_or(0)
}
