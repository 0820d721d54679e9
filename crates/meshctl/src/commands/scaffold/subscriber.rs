//! `new subscriber`: generates a subscriber with its table and conformance test.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use contracts::catalogue::FactEntry;
use envelope::EventType;
use heck::ToSnakeCase;
use serde_json::{Value, json};

use super::changes::Changes;
use super::name::Name;
use super::source_file::read;
use super::{event, fill, foreign, source_file, template};
use crate::base::json::json_files;
use crate::base::outcome::Failure;
use crate::commands::sync::sample;
use crate::project::contracts::folder::ContractFolder;
use crate::project::{FILE, Project};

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
    source: Source,
}

/// Where to find a consumed event.
#[derive(Debug, Clone, Args)]
pub(super) struct Source {
    /// The event that it consumes: TripRequested, or trips.trip_requested
    #[arg(long, value_name = "EVENT")]
    pub(super) on: String,
    /// For another project's event: that project's folder, or its contracts folder
    #[arg(long, value_name = "DIR")]
    pub(super) from: Option<PathBuf>,
    /// For another project's event whose contracts are not available: the name of its key field
    #[arg(long, value_name = "FIELD", conflicts_with = "from")]
    pub(super) key: Option<String>,
}

/// The event that is subscribed to.
pub(super) struct Consumed {
    /// The name of its type in the `events` crate.
    pub(super) camel: String,
    pub(super) schema: Value,
    sample: Sample,
}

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
        let main = source_file::of_service(project, service)?;
        let mut changes = Changes::new(&project.root);
        let consumed = self.source.consumed(&mut changes, project)?;
        let (module, camel, kebab) = (name.snake(), name.camel(), name.kebab());
        let entries = project.catalogue()?.services.into_iter().filter(|entry| entry.service == *service);
        if entries.flat_map(|entry| entry.reactions).any(|reaction| reaction.subscriber == kebab) {
            return Err(Failure::usage(format!("{service} has a subscriber `{kebab}` already: choose another name")));
        }
        if camel == consumed.import().1 || IMPORTED.contains(&camel.as_str()) {
            return Err(Failure::usage(format!("`{camel}` is taken: name the subscriber after what it does")));
        }

        let package = main.ancestors().find(|folder| folder.join("Cargo.toml").is_file()).unwrap_or(&project.root);
        let (table, database) = (format!("{module}_log"), project.service(service)?.database);
        let (import, event) = consumed.import();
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
    let json = body.to_string();
    if json.contains("\"#") { format!("{json:?}") } else { format!("r#\"{json}\"#") }
}

impl Source {
    /// Finds the event, and adds a type for it when the project has none.
    pub(super) fn consumed(&self, changes: &mut Changes, project: &Project) -> anyhow::Result<Consumed> {
        let own = event::published(project)?;
        let (event_type, schema, file) = if let Some(folder) = &self.from {
            let (event_type, schema) = self.in_folder(folder)?;
            (event_type, schema, None)
        } else if let Some(found) = self.choose(own.iter().map(|event| (&event.event_type, event)))? {
            let samples = json_files(&event::folder(project, found).join("samples")).unwrap_or_default();
            (found.event_type.clone(), event::schema(project, found)?, samples.into_iter().next())
        } else {
            let (event_type, schema) = self.by_key(&own)?;
            (event_type, schema, None)
        };
        let is_own = own.iter().any(|event| event.event_type.same_event(&event_type));
        let title = schema["title"].as_str().filter(|title| is_own && event::exports(project, title).unwrap_or(false));
        let camel = match title {
            Some(title) => title.to_owned(),
            None => foreign_type(changes, project, &event_type, &schema)?,
        };
        Ok(Consumed { camel, sample: file.map_or_else(|| Sample::Body(sample::of(&schema)), Sample::File), schema })
    }

    /// Finds the event without adding a Rust type. Another project's comes with its schema.
    pub(super) fn untyped(&self, project: Option<&Project>) -> anyhow::Result<(EventType, Option<Value>)> {
        if let Some(folder) = &self.from {
            return self.in_folder(folder).map(|(event_type, schema)| (event_type, Some(schema)));
        }
        let own = project.map(event::published).transpose()?.unwrap_or_default();
        let types = || own.iter().map(|event| &event.event_type);
        self.choose(types().map(|event_type| (event_type, (event_type.clone(), None))))?.ok_or_else(|| {
            let (on, known) = (&self.on, listed(types()));
            Failure::usage(format!(
                "this project has no event `{on}`; its events are {known}. For another project's, add --from"
            ))
        })
    }

    /// Selects the newest major version of the event given by `--on`.
    fn choose<'a, T>(&self, events: impl Iterator<Item = (&'a EventType, T)>) -> anyhow::Result<Option<T>> {
        let words = |name: &str| name.split('.').map(str::to_snake_case).collect::<Vec<_>>();
        let is_named = |event: &EventType| match self.on.matches('.').count() {
            0 => words(&event.name) == words(&self.on),
            1 => words(&event.qualified_name()) == words(&self.on),
            _ => words(&event.to_string()) == words(&self.on),
        };
        let mut named: Vec<_> = events.filter(|(event, _)| is_named(event)).collect();
        named.sort_by_key(|(event, _)| *event);
        if let [(one, _), .., (other, _)] = &named[..]
            && !one.same_event(other)
        {
            return Err(Failure::usage(format!(
                "--on {} is {} or {}: name one",
                self.on,
                one.qualified_name(),
                other.qualified_name()
            )));
        }
        Ok(named.pop().map(|(_, found)| found))
    }

    fn in_folder(&self, folder: &Path) -> anyhow::Result<(EventType, Value)> {
        let contracts = if folder.join(FILE).is_file() { Project::load(folder)?.contracts } else { folder.to_owned() };
        let mut events = Vec::new();
        for file in ContractFolder::read(&contracts)?.schemas {
            events.push((format!("{}.v{}", file.fact, file.major).parse::<EventType>()?, file.schema));
        }
        let found = self.choose(events.iter().map(|event| (&event.0, event)))?;
        found.cloned().ok_or_else(|| {
            let known = listed(events.iter().map(|(event_type, _)| event_type));
            Failure::usage(format!("{} has no event `{}`; its events are {known}", contracts.display(), self.on))
        })
    }

    /// Builds a minimal schema for an event of which only the key field is known.
    fn by_key(&self, own: &[FactEntry]) -> anyhow::Result<(EventType, Value)> {
        let event_type = self.on.parse().or_else(|_| format!("{}.v1", self.on).parse::<EventType>());
        let (Ok(event_type), Some(key)) = (event_type, &self.key) else {
            return Err(Failure::usage(format!(
                "this project has no event `{}`; its events are {}. For another project's event, add --from with that \
                 project's folder, or write --on DOMAIN.EVENT --key FIELD",
                self.on,
                listed(own.iter().map(|event| &event.event_type))
            )));
        };
        let field = json!({ "type": "string", "description": "The key." });
        Ok((
            event_type,
            json!({ "properties": { key: field }, "required": [key], "type": "object", "x-event": { "key": key } }),
        ))
    }
}

/// Returns the type for an event that the project does not define, generating it unless an earlier subscriber already did.
fn foreign_type(changes: &mut Changes, project: &Project, of: &EventType, schema: &Value) -> anyhow::Result<String> {
    for name in Name::candidates(of) {
        let (module, camel) =
            (project.root.join(event::EVENTS).with_file_name(format!("{}.rs", name.snake())), name.camel());
        if read(&module).is_ok_and(|text| text.contains(&format!("domain = \"{}\"", of.domain))) {
            return Ok(camel);
        }
        if !module.exists() && !event::exports(project, &camel)? {
            event::add_module(changes, project, &name, foreign::module(of, &camel, schema))?;
            return Ok(camel);
        }
    }
    Err(Failure::usage(format!("{} has types with the names that {of} would get: rename one", event::EVENTS)))
}

fn listed<'a>(events: impl Iterator<Item = &'a EventType>) -> String {
    let mut names: Vec<String> = events.map(EventType::qualified_name).collect();
    names.dedup();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn last_migration(folder: &Path) -> u64 {
    let names = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.split('_').next()?.parse().ok()).max().unwrap_or(0)
}
