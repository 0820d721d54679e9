//! The parts of `subscribers.toml` that need the libraries' protocol: sagas, requests, cron schedules, batches and rebuilds.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::ops::Range;

use cli_base::toml_file::Located;
use sagamesh::remote::Mode;
use serde::Deserialize;
use toml::Spanned;

use super::{Address, File, Subscriber, Table, name, subscriber};

/// The version of the libraries' protocol that this `meshctl` speaks.
pub const PROTOCOL: u32 = 1;

/// The most deliveries in one request, as in a shared transaction of the runtime.
const BATCH_MAX: u16 = 256;

/// The length of `<saga>-on-<event>` at most.
const STEP_NAME_MAX: usize = 68;

/// A saga of the program. Its steps are listed among the subscribers.
#[derive(Debug)]
pub struct Saga {
    /// The name under which its states are stored.
    pub name: String,
    /// The version of the state that the program writes.
    pub version: u16,
    pub(crate) personal: Vec<String>,
}

/// The declarations that make a subscriber a saga's step.
#[derive(Debug)]
pub struct SagaStep {
    /// The name of the saga that it belongs to.
    pub saga: String,
    /// The field of the body that holds the saga's key, if that is not the event's.
    pub key: Option<String>,
    /// Whether it runs in the program's own transaction.
    pub has_transaction: bool,
}

/// An HTTP endpoint of the program that commits once for each `Idempotency-Key`.
#[derive(Debug)]
pub struct Operation {
    /// Its name, which is also the emitter of its events.
    pub name: String,
    /// Whether it does nothing but publish, so that recovery after a failover needs only its events.
    pub only_publishes: bool,
    pub(crate) personal: Vec<String>,
    /// The fields that a capture leaves out of its requests.
    pub(crate) secret: BTreeSet<String>,
}

/// The ways in which the requests of a named publisher can be repeated.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Requests {
    /// Whether the library records them, for a replay.
    pub recorded: bool,
    /// Whether the program redoes those that a failover has lost.
    pub redo: bool,
    pub(crate) personal: Vec<String>,
}

/// A schedule on which the sidecar calls the program.
#[derive(Debug)]
pub struct Cron {
    /// Its name, which is also the emitter of its events.
    pub name: String,
    /// The cron expression.
    pub schedule: String,
    /// The time zone in which the expression is read.
    pub time_zone: String,
    /// Whether only the latest of the missed runs is made up.
    pub latest_only: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SagaTable {
    version: Option<NonZeroU16>,
    #[serde(default)]
    personal: Vec<String>,
    #[serde(default)]
    pub(super) steps: BTreeMap<Spanned<String>, Table>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OperationTable {
    pub(super) route: Spanned<String>,
    #[serde(default)]
    pub(super) publishes: Vec<Spanned<String>>,
    /// For readers of the file: the program says with each request whether it is recorded.
    #[serde(rename = "recorded")]
    _recorded: Option<bool>,
    #[serde(default)]
    only_publishes: bool,
    #[serde(default)]
    personal: Vec<String>,
    #[serde(default)]
    secret: BTreeSet<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CronTable {
    schedule: Spanned<String>,
    time_zone: Option<String>,
    #[serde(default)]
    latest_only: bool,
    #[serde(default)]
    pub(super) publishes: Vec<Spanned<String>>,
}

/// Returns whether the file asks for the protocol. Refuses what needs it in a file that does not.
pub(super) fn check(file: &File) -> Result<bool, Located> {
    let Some(protocol) = &file.protocol else {
        let tables = file.sagas.keys().chain(file.operations.keys()).chain(file.crons.keys());
        let tables = tables.chain(file.requests.keys()).map(Spanned::span);
        let first = tables.chain(file.subscribers.values().filter_map(transaction_setting)).next();
        let problem = format!("this needs a program that speaks the libraries' protocol: add `protocol = {PROTOCOL}`");
        return first.map_or(Ok(false), |span| Err((span, problem)));
    };
    if *protocol.get_ref() != PROTOCOL {
        let problem = format!("this meshctl speaks protocol {PROTOCOL}: use a meshctl and a library of one release");
        return Err((protocol.span(), problem));
    }
    for (key, table) in &file.subscribers {
        let path = subscriber_path(key.get_ref());
        if let Some(span) =
            transaction_setting(table).filter(|_| table.url.as_ref().is_some_and(|it| *it.get_ref() != path))
        {
            return Err((span, format!("this needs the library's route: set `url` to {path:?}")));
        }
        if let Some(span) = transaction_setting(table).filter(|_| table.mode == Mode::Reply) {
            return Err((span, "a subscriber in `reply` mode has no transaction: remove this".to_owned()));
        }
        check_batch(table)?;
    }
    Ok(true)
}

/// Refuses settings for giving up that would have no effect.
pub(super) fn check_give_up(file: &File, table: &Table, subscriber: &Subscriber) -> Result<(), Located> {
    let is_of_library =
        file.protocol.is_some() && subscriber.address == Address::Path(subscriber_path(&subscriber.name));
    match (&table.give_up, &table.give_up_after) {
        (Some(give_up), _) if !is_of_library || subscriber.mode != Mode::Reply => {
            Err((give_up.span(), "only an outside call of a library can give up: remove this".to_owned()))
        }
        (_, Some(limit)) if !subscriber.options.gives_up => {
            Err((limit.span(), "`give_up_after` needs a call that has `give_up`".to_owned()))
        }
        _ => Ok(()),
    }
}

/// The path at which a library serves a subscriber.
pub(super) fn subscriber_path(name: &str) -> String {
    format!("/mesh/subscribers/{name}")
}

/// The place of a setting that concerns the program's own transaction.
fn transaction_setting(table: &Table) -> Option<Range<usize>> {
    table.batch.as_ref().map(Spanned::span).or(rebuild_setting(table))
}

fn rebuild_setting(table: &Table) -> Option<Range<usize>> {
    table.read_model.as_ref().map(Spanned::span).or(table.reset.as_ref().map(Spanned::span))
}

fn check_batch(table: &Table) -> Result<(), Located> {
    match table.batch.as_ref().filter(|batch| batch.get_ref().get() > BATCH_MAX) {
        Some(batch) => Err((batch.span(), format!("a batch has at most {BATCH_MAX} deliveries"))),
        None => Ok(()),
    }
}

pub(super) fn saga((key, table): (&Spanned<String>, &SagaTable)) -> Result<Saga, Located> {
    Ok(Saga { name: name(key)?, version: table.version.map_or(1, NonZeroU16::get), personal: table.personal.clone() })
}

pub(super) fn step(saga: &str, key: &Spanned<String>, table: &Table, service: &str) -> Result<Subscriber, Located> {
    let name = key.get_ref();
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
    if !is_plain || !(1..=STEP_NAME_MAX).contains(&name.len()) {
        let rule = format!("use at most {STEP_NAME_MAX} lower-case letters, digits, - and _");
        return Err((key.span(), format!("{name:?} cannot name a step: {rule}")));
    }
    let misplaced = table.url.as_ref().map(Spanned::span).or(rebuild_setting(table));
    if let Some(span) = misplaced.or((table.mode == Mode::Reply).then(|| key.span())) {
        return Err((span, "a step has no `url`, `mode`, `read_model` or `reset`: remove it".to_owned()));
    }
    check_batch(table)?;
    let has_transaction = table.transaction.as_ref().is_some_and(|it| *it.get_ref());
    let step =
        SagaStep { saga: saga.to_owned(), key: table.key.as_ref().map(|it| it.get_ref().clone()), has_transaction };
    let subscriber = subscriber(name.clone(), Address::Path(format!("/mesh/steps/{name}")), table, service)?;
    Ok(Subscriber { step: Some(step), ..subscriber })
}

pub(super) fn operation((key, table): (&Spanned<String>, &OperationTable)) -> Result<Operation, Located> {
    check_route(&table.route)?;
    let OperationTable { only_publishes, personal, secret, .. } = table;
    Ok(Operation {
        name: name(key)?,
        only_publishes: *only_publishes,
        personal: personal.clone(),
        secret: secret.clone(),
    })
}

pub(super) fn check_route(text: &Spanned<String>) -> Result<(), Located> {
    let route = text.get_ref();
    let is_method = |method: &str| !method.is_empty() && method.bytes().all(|byte| byte.is_ascii_uppercase());
    if !route.split_once(" /").is_some_and(|(method, _)| is_method(method)) {
        return Err((text.span(), format!("{route:?} is no route, such as \"POST /trips/{{id}}/cancel\"")));
    }
    Ok(())
}

pub(super) fn check_publisher(file: &File, key: &Spanned<String>) -> Result<(), Located> {
    if !file.publishers.contains_key(key) {
        return Err((key.span(), format!("{:?} is no publisher: add it to [publishers]", key.get_ref())));
    }
    Ok(())
}

pub(super) fn requests(file: &File) -> Result<BTreeMap<String, Requests>, Located> {
    file.requests.keys().try_for_each(|key| check_publisher(file, key))?;
    Ok(file.requests.iter().map(|(key, requests)| (key.get_ref().clone(), requests.clone())).collect())
}

pub(super) fn cron((key, table): (&Spanned<String>, &CronTable)) -> Result<Cron, Located> {
    let schedule = table.schedule.get_ref();
    let time_zone = table.time_zone.as_deref().unwrap_or("UTC");
    sagamesh::remote::check_schedule(schedule, time_zone).map_err(|problem| (table.schedule.span(), problem))?;
    Ok(Cron {
        name: name(key)?,
        schedule: schedule.clone(),
        time_zone: time_zone.to_owned(),
        latest_only: table.latest_only,
    })
}
