//! Generates `schemas/`: a schema for each revision, a first sample, and the lock file.
//!
//! An event is a draft, whose files are regenerated from the code, until a subscriber, operation or timer declares that it
//! publishes the event. From then on a stream may hold it, so its files are locked. That includes a schema that fails
//! `meshctl check`, because it can be deployed all the same.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use envelope::EventType;
use project::contracts::folder::{clean, hash};
use project::{Program, Project};
use sagamesh_contracts::catalogue::{EventEntry, ServiceEntry};
use sagamesh_contracts::contract::never_null;
use sagamesh_contracts::description::{EventDescription, ServiceDescription};
use serde_json::Value;

use super::plan::{Plan, pretty};
use super::sample;
use crate::contracts::{compatible, obstacles};

/// The newest schema of each published major version.
pub(super) type Schemas = BTreeMap<EventType, Value>;
/// For some major versions, a body that their type accepts.
pub(super) type Samples = BTreeMap<EventType, Value>;
/// Hashes by path below `schemas/`.
type Lock = BTreeMap<String, String>;

const LOCK: &str = "lock.json";

/// How a message refers to the parts of an event's declaration.
struct Syntax {
    declaration: &'static str,
    upcast: &'static str,
}

const RUST: Syntax = Syntax { declaration: "`#[event(...)]`", upcast: "`upcast(...)`" };
const LIBRARY: Syntax = Syntax { declaration: "`event(...)`", upcast: "upcast" };

pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    samples: &Samples,
) -> anyhow::Result<()> {
    let root = project.contracts.join("schemas");
    let lock: Lock = plan.json(&root.join(LOCK))?.unwrap_or_default();
    for event in services.iter().flat_map(|service| &service.events) {
        let event_type = &event.entry.event_type;
        if !is_hand_written(project, &event_type.domain) {
            let is_rust = project.library_services().all(|service| service.name != event_type.domain);
            let syntax = if is_rust { &RUST } else { &LIBRARY };
            check_revision(plan, &root, &lock, event, syntax)?;
            schema(plan, &root, &lock, event, syntax)?;
        }
        first_sample(plan, &root, &lock, event, samples.get(event_type))?;
    }
    Ok(())
}

/// Locks the published schemas that an earlier release has left open, before the code can change them.
pub(super) fn lock_left_open(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
) -> anyhow::Result<()> {
    let root = project.contracts.join("schemas");
    let before: Lock = plan.json(&root.join(LOCK))?.unwrap_or_default();
    let mut lock = before.clone();
    let entries = plan.contracts(project)?.catalogue()?.services;
    let is_generated = |name: &str| services.iter().any(|it| it.service == name) && !is_hand_written(project, name);
    for entry in entries.iter().filter(|entry| is_generated(&entry.service)) {
        for event in entry.events.iter().filter(|event| is_published(entry, &event.event_type.qualified_name())) {
            enter(plan, &root, &mut lock, file(&event.event_type, event.revision))?;
        }
    }
    if lock == before { Ok(()) } else { plan.set_json(root.join(LOCK), &lock) }
}

/// Locks a file, if it exists.
fn enter(plan: &Plan, root: &Path, lock: &mut Lock, name: String) -> anyhow::Result<()> {
    if let Some(bytes) = plan.bytes(&root.join(&name))? {
        lock.entry(name).or_insert_with(|| hash(clean(&bytes).as_bytes()));
    }
    Ok(())
}

/// Locks the files of the published major versions. Returns a warning for each one with a new file that fails `meshctl check`.
pub(super) fn lock(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    entries: &[ServiceEntry],
) -> anyhow::Result<Vec<String>> {
    let root = project.contracts.join("schemas");
    let (files, contracts) = plan.schemas(project)?;
    let obstacles = obstacles::of(&files, &contracts)?;
    let mut lock = contracts.locked.clone();
    let mut warnings = Vec::new();
    for event_type in services.iter().flat_map(|service| &service.events).map(|event| &event.entry.event_type) {
        let event = event_type.qualified_name();
        let own = Vec::from_iter(obstacles.iter().filter(|it| Path::new(&it.subject).starts_with(folder(event_type))));
        if entries.iter().any(|entry| is_published(entry, &event)) {
            for path in plan.files_below(&root.join(folder(event_type)))? {
                let name = name_below(&root, &path);
                // A wrong sample protects nobody, so it stays open to be corrected.
                let is_wrong_sample = name.contains("/samples/") && own.iter().any(|it| it.subject == name);
                if !is_wrong_sample {
                    enter(plan, &root, &mut lock, name)?;
                }
            }
        }
        if let [first, others @ ..] = own.as_slice() {
            let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
            let remedy = if lock.contains_key(&first.subject) {
                format!(". It is locked now, so undo this sync before you correct it. {}", redraft_hint(event_type))
            } else {
                String::new()
            };
            let file = &first.subject;
            let problem = &first.detail;
            warnings.push(format!("warning: `meshctl check` refuses {file}: {problem}{more}{remedy}"));
        }
    }
    if lock != contracts.locked {
        plan.set_json(root.join(LOCK), &lock)?;
    }
    Ok(warnings)
}

/// Whether the schemas of a service, or of its `<domain>.<event>`, are written by hand and not generated from its code.
pub(super) fn is_hand_written(project: &Project, name: &str) -> bool {
    let service = project.service(name.split('.').next().unwrap_or_default());
    service.is_ok_and(|service| matches!(service.program, Program::Command { .. }) && service.describe.is_none())
}

/// Makes `<domain>.<event>` a draft again. Hand-written files stay, unless `subscribers.toml` no longer lists the event.
pub(super) fn redraft(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    event: &str,
) -> anyhow::Result<()> {
    let publisher = services.iter().find(|service| event.split('.').next() == Some(service.service.as_str()));
    let is_declared =
        publisher.is_none_or(|it| it.events.iter().any(|other| other.entry.event_type.qualified_name() == event));
    if is_hand_written(project, event) && is_declared {
        unlock(plan, project, event)
    } else {
        discard(plan, project, event)
    }
}

/// Removes the schemas and samples of `<domain>.<event>`, and their hashes.
pub(super) fn discard(plan: &mut Plan, project: &Project, event: &str) -> anyhow::Result<()> {
    unlock(plan, project, event)?;
    plan.files_below(&project.contracts.join("schemas").join(event))?.into_iter().for_each(|path| plan.remove(path));
    Ok(())
}

fn unlock(plan: &mut Plan, project: &Project, event: &str) -> anyhow::Result<()> {
    let root = project.contracts.join("schemas");
    let mut lock: Lock = plan.json(&root.join(LOCK))?.unwrap_or_default();
    let locked = lock.len();
    lock.retain(|name, _| !Path::new(name).starts_with(event));
    let is_name = format!("{event}.v1").parse::<EventType>().is_ok();
    if !is_name || (lock.len() == locked && !root.join(event).is_dir()) {
        let place = root.display();
        return Err(Failure::usage(format!("--redraft takes <domain>.<event>, and {place} has no folder `{event}`")));
    }
    plan.set_json(root.join(LOCK), &lock)
}

/// The schemas that the catalogue names, hand-written ones included.
pub(super) fn published(plan: &Plan, project: &Project, entries: &[ServiceEntry]) -> anyhow::Result<Schemas> {
    let mut schemas = Schemas::new();
    for event in entries.iter().flat_map(|entry| &entry.events) {
        let path = project.contracts.join("schemas").join(file(&event.event_type, event.revision));
        schemas.extend(read(plan, &path)?.map(|schema| (event.event_type.clone(), schema)));
    }
    Ok(schemas)
}

/// Whether a subscriber, an operation or a timer publishes `<domain>.<event>`.
pub(super) fn is_published(entry: &ServiceEntry, event: &str) -> bool {
    let of_actions = entry.actions.iter().flat_map(|action| &action.emits);
    of_actions.chain(entry.reactions.iter().flat_map(|reaction| &reaction.emits)).any(|emitted| emitted == event)
}

pub(super) fn folder(event_type: &EventType) -> String {
    format!("{}/v{}", event_type.qualified_name(), event_type.major)
}

pub(super) fn file(event_type: &EventType, revision: u16) -> String {
    format!("{}/r{revision}.schema.json", folder(event_type))
}

fn name_below(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap_or(path).to_string_lossy().into_owned()
}

fn read(plan: &Plan, path: &Path) -> anyhow::Result<Option<Value>> {
    let mut schema: Option<Value> = plan.json(path)?;
    schema.iter_mut().for_each(never_null);
    Ok(schema)
}

/// Checks that a revision directly follows the released ones and is compatible with them. It cannot be corrected once locked.
fn check_revision(
    plan: &Plan,
    root: &Path,
    lock: &Lock,
    event: &EventDescription,
    syntax: &Syntax,
) -> anyhow::Result<()> {
    let EventEntry { event_type, revision, .. } = &event.entry;
    let newest = (1..u16::MAX).take_while(|revision| root_has(plan, root, event_type, *revision)).last().unwrap_or(0);
    anyhow::ensure!(
        *revision <= newest + 1,
        "{event_type} has no revision {} before revision {revision}: set `revision = {}`",
        newest + 1,
        newest + 1
    );
    anyhow::ensure!(
        *revision >= newest || !lock.contains_key(&file(event_type, newest)),
        "revision {newest} of {event_type} is released, and the code is at revision {revision}: set `revision = {newest}`"
    );
    let previous = file(event_type, revision.saturating_sub(1));
    if let Some(previous) = read(plan, &root.join(&previous))?.filter(|_| lock.contains_key(&previous)) {
        let problems = compatible::problems(&previous, &event.schema);
        anyhow::ensure!(problems.is_empty(), "{}", incompatible(event_type, &problems, syntax));
    }
    Ok(())
}

fn root_has(plan: &Plan, root: &Path, event_type: &EventType, revision: u16) -> bool {
    plan.bytes(&root.join(file(event_type, revision))).is_ok_and(|bytes| bytes.is_some())
}

fn schema(plan: &mut Plan, root: &Path, lock: &Lock, event: &EventDescription, syntax: &Syntax) -> anyhow::Result<()> {
    let EventEntry { event_type, revision, .. } = &event.entry;
    let name = file(event_type, *revision);
    let written = read(plan, &root.join(&name))?;
    if written.as_ref() == Some(&event.schema) {
        return Ok(());
    }
    let bytes = pretty(&event.schema)?;
    if lock.get(&name).is_some_and(|released| *released != hash(&bytes)) {
        let problems = written.map(|written| compatible::problems(&written, &event.schema)).unwrap_or_default();
        anyhow::ensure!(problems.is_empty(), "{}", incompatible(event_type, &problems, syntax));
        anyhow::bail!(
            "the code of {event_type} differs from its released schema {name}: set `revision = {}` in its {}. {}",
            revision.saturating_add(1),
            syntax.declaration,
            redraft_hint(event_type)
        );
    }
    plan.set(root.join(name), bytes);
    Ok(())
}

fn incompatible(event_type: &EventType, problems: &[String], Syntax { declaration, upcast }: &Syntax) -> String {
    format!(
        "{event_type} is released, and this change would break its subscribers: {}. Undo it, or set `major = {}` with an \
         {upcast} in its {declaration}. {}",
        problems.join("; "),
        event_type.major + 1,
        redraft_hint(event_type)
    )
}

fn redraft_hint(event_type: &EventType) -> String {
    format!("If the event was never deployed, `meshctl sync --redraft {}` starts it anew.", event_type.qualified_name())
}

/// Writes `samples/first.json` for a major version without samples, and rewrites it if it is a draft that no longer fits the
/// schema. A body that the type has `accepted` also passes its own checks, which the schema does not show.
fn first_sample(
    plan: &mut Plan,
    root: &Path,
    lock: &Lock,
    event: &EventDescription,
    accepted: Option<&Value>,
) -> anyhow::Result<()> {
    let samples: PathBuf = root.join(folder(&event.entry.event_type)).join("samples");
    let first = samples.join(sample::FIRST);
    let needed = match plan.json::<Value>(&first)? {
        Some(body) => !lock.contains_key(&name_below(root, &first)) && !sample::fits(&event.schema, &body),
        None => plan.files_below(&samples)?.is_empty(),
    };
    if !needed {
        return Ok(());
    }
    let body = accepted.cloned().unwrap_or_else(|| sample::of(&event.schema));
    if let Some(problem) = sample::problem(&event.schema, &body) {
        let event_type = &event.entry.event_type;
        let first = first.display();
        anyhow::bail!(
            "no sample of {event_type} can be made from its schema ({problem}): write a valid body into {first}"
        );
    }
    plan.set_json(first, &body)
}
