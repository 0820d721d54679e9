//! Generates `handlers.lock.json`, and refuses an edit of a handler that is unsafe in a rollout or a rollback.
//!
//! The inbox, the states of sagas, the runs of cron schedules and the replies to requests are stored under names from the code.
//! The lock records what each name stands for. It keeps removed names, so that a rename is also noticed if a sync ran between
//! its removal and its addition.

mod edits;
mod remedy;
mod states;

use std::collections::{BTreeMap, BTreeSet};

use ::sidecar::subscribers::Subscribers;
use cli_base::names::advice;
use cli_base::outcome::Failure;
use envelope::EventType;
use project::catalogue::ROLES;
use project::{Project, Service};
use protocol::nats::REPLACED;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::{Value, json};

use super::catalogue::entry_path;
use super::nats::consumer_path;
use super::plan::Plan;
use super::schemas::Schemas;
use super::{SyncFiles, sidecar};
use edits::{CRON, Handler, Handlers};

const LOCK: &str = "handlers.lock.json";

/// By service.
type Lock = BTreeMap<String, Handlers>;

/// Compares the code with the lock, and updates the lock. Returns warnings and notes.
pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    schemas: &Schemas,
    options: &SyncFiles,
) -> anyhow::Result<Vec<String>> {
    let path = project.contracts.join(LOCK);
    let mut lock: Lock = plan.json(&path)?.unwrap_or_default();
    // `--remove` takes a service out of the catalogue.
    let catalogue = plan.files_below(&project.contracts.join("catalogue"))?;
    lock.retain(|service, _| catalogue.contains(&entry_path(project, service)));
    let mut notes = Vec::new();
    let mut code = Vec::new();
    for described in services {
        let service = project.service(&described.service)?;
        let handlers = of_code(described, schemas)?;
        if !lock.contains_key(&service.name) {
            let earlier = of_generated_files(project, service, &handlers, schemas)?;
            let lacks_keys = service.describe.is_none() && earlier.values().any(|handler| handler.saga.is_some());
            if lacks_keys {
                notes.push(remedy::unchecked_sagas(&service.name));
            }
            lock.insert(service.name.clone(), earlier);
        } else if let Some(locked) = lock.get_mut(&service.name).filter(|it| !it.values().any(Handler::is_cron)) {
            // The lock of an earlier release has no cron schedules.
            let earlier = of_generated_files(project, service, &handlers, schemas)?;
            locked.extend(earlier.into_iter().filter(|(_, handler)| handler.is_cron()));
        }
        code.push((service, handlers));
    }
    check_names(&options.replace, &lock)?;

    let mut refusals = states::plan(plan, project, services, &options.replace)?;
    for (service, handlers) in code {
        let locked = lock.entry(service.name.clone()).or_default();
        let replaced = take_replaced(locked, &service.name, &options.replace);
        notes.extend(mark_as_replaced(plan, project, &service.name, replaced, &handlers)?);
        let found = edits::unsafe_edits(locked, &handlers);
        refusals.extend(found.iter().map(|edit| remedy::explain(edit, service)));
        // Otherwise the service's entry stays as it is, so that a local sync hides nothing from the next one.
        if found.is_empty() {
            notes.extend(
                edits::possible_splits(locked, &handlers).map(|(old, new)| remedy::if_split(service, old, new)),
            );
            locked.extend(handlers);
        }
    }
    notes.extend(refuse(&refusals, options.is_local)?);
    lock.retain(|_, handlers| !handlers.is_empty());
    if lock.is_empty() {
        plan.remove(path);
    } else {
        plan.set_json(path, &lock)?;
    }
    Ok(notes)
}

/// Fails for unsafe edits. A local sync only gets a warning.
fn refuse(refusals: &[String], is_local: bool) -> anyhow::Result<Option<String>> {
    if refusals.is_empty() {
        return Ok(None);
    }
    let refusals = refusals.join("\n");
    anyhow::ensure!(is_local, "nothing was written, because these edits are unsafe to deploy:\n{refusals}");
    Ok(Some(format!("warning: `meshctl sync` will refuse these edits, which are unsafe to deploy:\n{refusals}")))
}

fn of_code(service: &ServiceDescription, schemas: &Schemas) -> anyhow::Result<Handlers> {
    let mut handlers = operations(&service.service, &service.roles);
    handlers
        .extend(service.crons.iter().map(|name| (name.clone(), Handler { on: CRON.to_owned(), ..Handler::default() })));
    for action in &service.actions {
        handlers.entry(action.name.clone()).and_modify(|handler| handler.publishes.extend(action.emits.clone()));
    }
    for subscriber in &service.subscribers {
        let event: EventType = subscriber.consumes.parse()?;
        let event_key = schemas.get(&event).and_then(|schema| schema["x-event"]["key"].as_str());
        let handler = Handler {
            on: event.qualified_name(),
            saga: subscriber.saga.clone(),
            key: subscriber.saga_key.clone().filter(|key| Some(key.as_str()) != event_key),
            publishes: subscriber.publishes.iter().flatten().cloned().collect(),
        };
        handlers.insert(subscriber.name.clone(), handler);
    }
    Ok(handlers)
}

fn operations(service: &str, roles: &Roles) -> Handlers {
    let operation = |(action, route): (&String, &String)| {
        let name = action.strip_prefix(service)?.strip_prefix('/')?;
        Some((name.to_owned(), Handler { on: route.clone(), ..Handler::default() }))
    };
    roles.routes.iter().filter_map(operation).collect()
}

/// The handlers of a service that the lock lacks, as far as the files of an earlier release show them.
fn of_generated_files(
    project: &Project,
    service: &Service,
    code: &Handlers,
    schemas: &Schemas,
) -> anyhow::Result<Handlers> {
    let generated = service.subscribers.as_ref().filter(|_| service.describe.is_some());
    if let Some(declared) = generated.and_then(|file| Subscribers::read(file, &service.name).ok()) {
        return of_code(&sidecar::describe(&service.name, declared, Vec::new()), schemas);
    }
    let files = Plan::new(&project.root);
    let entry: ServiceEntry = files.json(&entry_path(project, &service.name))?.unwrap_or_default();
    let mut handlers = operations(&service.name, &files.json(&project.contracts.join(ROLES))?.unwrap_or_default());
    for reaction in entry.reactions {
        // The catalogue has neither sagas nor keys. They count as unchanged, and a step that is gone has its saga in its name.
        let step = code.get(&reaction.subscriber).cloned().unwrap_or_else(|| {
            let event = reaction.on.rsplit('.').next().unwrap_or_default().replace('_', "-");
            let saga = reaction.subscriber.strip_suffix(&format!("-on-{event}")).map(str::to_owned);
            Handler { saga, ..Handler::default() }
        });
        let handler = Handler { on: reaction.on, publishes: BTreeSet::from_iter(reaction.emits), ..step };
        handlers.insert(reaction.subscriber, handler);
    }
    Ok(handlers)
}

/// The arguments of `--replace` that mean a handler: its own name, and that of its saga.
fn arguments<'a>(service: &str, name: &'a str, handler: &'a Handler) -> impl Iterator<Item = String> {
    handler.saga.as_deref().into_iter().chain([name]).map(move |name| format!("{service}/{name}"))
}

fn check_names(replace: &[String], lock: &Lock) -> anyhow::Result<()> {
    let mut known = BTreeSet::new();
    for (service, handlers) in lock {
        known.extend(handlers.iter().flat_map(|(name, handler)| arguments(service, name, handler)));
    }
    let Some(unknown) = replace.iter().find(|argument| !known.contains(*argument)) else { return Ok(()) };
    let advice = advice(unknown, known.iter().map(String::as_str));
    Err(Failure::usage(format!("--replace takes SERVICE/NAME, and {LOCK} has no {unknown:?}: {advice}")))
}

/// Takes the handlers that `--replace` names out of the lock. Returns the subscribers among them.
fn take_replaced(locked: &mut Handlers, service: &str, replace: &[String]) -> BTreeSet<String> {
    let taken =
        locked.extract_if(.., |name, handler| arguments(service, name, handler).any(|it| replace.contains(&it)));
    taken.filter(|(_, handler)| handler.is_subscriber()).map(|(name, _)| name).collect()
}

/// Lists the replaced subscribers in the service's consumer, so that `streams apply` accepts the edit too. Returns a note for
/// each one that is new to the list.
fn mark_as_replaced(
    plan: &mut Plan,
    project: &Project,
    service: &str,
    mut replaced: BTreeSet<String>,
    code: &Handlers,
) -> anyhow::Result<Vec<String>> {
    let path = consumer_path(project, service);
    let Some(mut config) = plan.config(&path)? else { return Ok(Vec::new()) };
    let listed = protocol::nats::replaced(&config);
    replaced.extend(listed.iter().cloned());
    replaced.retain(|name| !code.contains_key(name));
    if replaced == listed {
        return Ok(Vec::new());
    }
    let notes = replaced.difference(&listed).map(|name| remedy::after_replacement(service, name)).collect();
    let mut metadata = config.get("metadata").and_then(Value::as_object).cloned().unwrap_or_default();
    metadata.remove(REPLACED);
    if !replaced.is_empty() {
        metadata.insert(REPLACED.to_owned(), json!(Vec::from_iter(replaced).join(", ")));
    }
    config.insert("metadata".to_owned(), metadata.into());
    plan.set_json(path, &config)?;
    Ok(notes)
}
