//! Parses and validates `subscribers.toml`, in which a program in another language declares what it consumes and publishes.

mod library;
mod roles;

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cli_base::json::read_bytes;
use cli_base::outcome::Failure;
use cli_base::toml_file::{self, Located};
use envelope::EventType;
use reqwest::Url;
use sagamesh::remote::{Mode, Options};
use sagamesh::{Backoff, ContextKey, Fairness, Policy, Rate};
use sagamesh_contracts::catalogue::Reaction;
use sagamesh_contracts::{Flow, Roles};
use serde::Deserialize;
use serde_json::Value;
use toml::Spanned;

pub use library::{Cron, Operation, PROTOCOL, Requests, Saga, SagaStep};
use library::{CronTable, OperationTable, SagaTable};
pub use roles::Offered;
use roles::RolesTable;

/// The path of the file, for the sidecar.
pub const FILE_VARIABLE: &str = "MESH_SUBSCRIBERS";
/// The program's address, against which the sidecar resolves paths.
pub const PROGRAM_VARIABLE: &str = "MESH_PROGRAM_URL";
/// The file's text, for a container that has no volume for it.
pub const TEXT_VARIABLE: &str = "MESH_SUBSCRIBERS_TOML";
/// The folder beside the file with one schema for each event that the service consumes or publishes.
pub const SCHEMAS: &str = "event-schemas";

const DURATION_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The declarations of one service.
#[derive(Debug)]
pub struct Subscribers {
    /// Whether the program speaks the libraries' protocol, as `protocol` says.
    pub has_library: bool,
    /// The steps of sagas are among them.
    pub subscribers: Vec<Subscriber>,
    /// The events that the program publishes outside a delivery, by emitter. Operations, cron schedules and
    /// [operators](Roles::OPERATOR) are among them.
    pub publishers: BTreeMap<String, Vec<EventType>>,
    /// The sagas, without their steps.
    pub sagas: Vec<Saga>,
    /// The idempotent HTTP endpoints that the library serves.
    pub operations: Vec<Operation>,
    /// The schedules on which the sidecar calls the program.
    pub crons: Vec<Cron>,
    /// By the name of their publisher.
    pub requests: BTreeMap<String, Requests>,
    /// The tables whose rows a capture holds.
    pub tables: Vec<CapturedTable>,
    /// The flows that the file declares, with the fields of `flows.json`.
    pub flows: Vec<Flow>,
    /// The marks of the service's events, and the routes of its publishers.
    pub roles: Roles,
    /// The events that an operator may publish.
    pub offered: Vec<Offered>,
    /// Schemas by event type, which `sync` appends for a sidecar that has no [`SCHEMAS`] beside its file.
    pub schemas: BTreeMap<EventType, Value>,
    /// The file, decoded.
    pub text: String,
}

/// A subscriber or a saga's step, validated and with its defaults filled in.
#[derive(Debug)]
pub struct Subscriber {
    /// Its name, which is unique within the service.
    pub name: String,
    /// The type that it consumes.
    pub event: EventType,
    /// The older major versions that it also receives, in ascending order.
    pub older_majors: Vec<u16>,
    /// Where the sidecar posts its events.
    pub address: Address,
    /// The types that it may publish or schedule.
    pub publishes: Vec<EventType>,
    /// The most events that it publishes for one key, which bounds a cycle.
    pub at_most_per_key: Option<u32>,
    /// Whether the program or the sidecar commits a delivery.
    pub mode: Mode,
    /// The settings that the runtime reads.
    pub options: Options,
    /// The personal fields of its call's result.
    pub(crate) personal: Vec<String>,
    /// Present if it is a step of a saga.
    pub step: Option<SagaStep>,
}

/// A table whose rows a capture holds. See [`sagamesh::Table`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CapturedTable {
    /// The table's name in the service's database.
    pub name: String,
    /// Each column with the field that selects by it.
    #[serde(default)]
    pub keys: BTreeMap<String, String>,
    /// The columns that get pseudonyms in a capture.
    #[serde(default)]
    pub personal: Vec<String>,
    /// Whether its rows are recorded as each handler finds them.
    #[serde(default)]
    pub as_found: bool,
}

/// Where a subscriber's events are posted.
#[derive(Debug, PartialEq, Eq)]
pub enum Address {
    /// A path of the service's own program.
    Path(String),
    /// A full URL, which may belong to another program.
    Url(Url),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    protocol: Option<Spanned<u32>>,
    #[serde(default)]
    subscribers: BTreeMap<Spanned<String>, Table>,
    #[serde(default)]
    sagas: BTreeMap<Spanned<String>, SagaTable>,
    #[serde(default)]
    operations: BTreeMap<Spanned<String>, OperationTable>,
    #[serde(default)]
    crons: BTreeMap<Spanned<String>, CronTable>,
    #[serde(default)]
    publishers: BTreeMap<Spanned<String>, Vec<Spanned<String>>>,
    #[serde(default)]
    requests: BTreeMap<Spanned<String>, Requests>,
    #[serde(default)]
    tables: Vec<CapturedTable>,
    #[serde(default)]
    flows: Vec<Flow>,
    #[serde(default)]
    roles: RolesTable,
    #[serde(default)]
    schemas: BTreeMap<Spanned<String>, Spanned<String>>,
}

/// The table `[subscribers.NAME]`, or that of a saga's step. `docs/subscribers-toml.md` lists the keys for users.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    /// The type that the subscriber consumes.
    event: Spanned<String>,
    /// A path of the service's program, or an `http://` URL. A step has none.
    url: Option<Spanned<String>>,
    /// The types that the subscriber may publish or schedule.
    #[serde(default)]
    publishes: Vec<Spanned<String>>,
    /// Whether the program commits (`claim`, the default) or the sidecar (`reply`).
    #[serde(default)]
    mode: Mode,
    /// Older major versions that the subscriber also receives, unchanged.
    #[serde(default)]
    older_majors: Vec<Spanned<u16>>,
    /// The attempts before the event becomes a dead letter; 10 by default.
    attempts: Option<NonZeroU32>,
    /// The first delay between attempts; 250 ms by default.
    backoff: Option<Spanned<String>>,
    /// The longest delay between attempts; a minute by default.
    backoff_max: Option<Spanned<String>>,
    /// The time for one request, including the reply's body; 30 seconds by default.
    timeout: Option<Spanned<String>>,
    /// Whether a library's call has a function for giving up.
    give_up: Option<Spanned<bool>>,
    /// The time from the first attempt after which that function runs.
    give_up_after: Option<Spanned<String>>,
    /// The requests in flight per replica, each for a different key; 16 by default.
    concurrency: Option<NonZeroU16>,
    /// The most deliveries of all replicas together, such as `50/s`.
    rate_limit: Option<Spanned<String>>,
    /// A context value, such as `tenant`, among whose values the deliveries are shared fairly.
    fair_among: Option<Spanned<String>>,
    /// A rate for each value of `fair_among`.
    rate_for_each: Option<Spanned<String>>,
    /// Bounds a cycle of events that the subscriber is part of.
    at_most_per_key: Option<u32>,
    /// Says that such a cycle is meant to go on.
    #[serde(default)]
    recurring: bool,
    /// The most deliveries in one request to a library; 1 by default, and at most 256.
    batch: Option<Spanned<NonZeroU16>>,
    /// The read model with whose other subscribers this one is rebuilt.
    read_model: Option<Spanned<String>>,
    /// Whether the library has a reset hook for a rebuild.
    reset: Option<Spanned<bool>>,
    /// Only a step has one.
    key: Option<Spanned<String>>,
    /// Only a step has one.
    transaction: Option<Spanned<bool>>,
    #[serde(default)]
    personal: Vec<String>,
}

impl Subscribers {
    /// Reads and validates the file of `service`. An error names the path and the line.
    pub fn read(path: &Path, service: &str) -> anyhow::Result<Self> {
        Self::parse(&read_bytes(path)?, &path.to_string_lossy(), service)
    }

    /// An error begins with `origin` and the line.
    pub fn parse(bytes: &[u8], origin: &str, service: &str) -> anyhow::Result<Self> {
        let parsed = toml_file::parse(bytes, |file, text| Self::checked(file, text, service));
        parsed.map_err(|mistake| Failure::usage(format!("{origin}:{mistake}")))
    }

    fn checked(file: File, text: &str, service: &str) -> Result<Self, Located> {
        let has_library = library::check(&file)?;
        let subscribers = subscribers(&file, service)?;
        let of_operations = file.operations.iter().map(|(key, table)| (key, &table.publishes));
        let of_crons = file.crons.iter().map(|(key, table)| (key, &table.publishes));
        let mut publishers: BTreeMap<String, Vec<EventType>> = BTreeMap::new();
        for (emitter, events) in file.publishers.iter().chain(of_operations).chain(of_crons) {
            if subscribers.iter().any(|subscriber| subscriber.name == *emitter.get_ref()) {
                return Err((emitter.span(), "a subscriber has this name too: rename the publisher".to_owned()));
            }
            if publishers.insert(name(emitter)?, own_events(events, service)?).is_some() {
                let problem = "another publisher, operation or cron schedule has this name too: rename one";
                return Err((emitter.span(), problem.to_owned()));
            }
        }
        let offered = roles::offered(&file, service)?;
        if !offered.is_empty() {
            publishers.entry(Roles::OPERATOR.to_owned()).or_default().extend(offered.iter().flat_map(Offered::types));
        }
        Ok(Self {
            has_library,
            subscribers,
            publishers,
            sagas: file.sagas.iter().map(library::saga).collect::<Result<_, _>>()?,
            operations: file.operations.iter().map(library::operation).collect::<Result<_, _>>()?,
            crons: file.crons.iter().map(library::cron).collect::<Result<_, _>>()?,
            schemas: file.schemas.iter().map(schema).collect::<Result<_, _>>()?,
            requests: library::requests(&file)?,
            roles: roles::roles(&file, &offered, service)?,
            offered,
            tables: file.tables,
            flows: file.flows,
            text: text.replace("\r\n", "\n"),
        })
    }

    /// Whether the library serves this subscriber, and not a route of the program's own.
    pub fn is_of_library(&self, subscriber: &Subscriber) -> bool {
        let has_path = subscriber.address == Address::Path(library::subscriber_path(&subscriber.name));
        self.has_library && (has_path || subscriber.step.is_some())
    }

    /// The personal fields of saga states, of requests, of the results of calls and of captured tables.
    pub fn personal(&self) -> impl Iterator<Item = &String> {
        let of_sagas = self.sagas.iter().flat_map(|saga| &saga.personal);
        let of_calls = self.subscribers.iter().flat_map(|subscriber| &subscriber.personal);
        let of_operations = self.operations.iter().flat_map(|operation| &operation.personal);
        let of_routes = self.requests.values().flat_map(|requests| &requests.personal);
        let of_tables = self.tables.iter().flat_map(|table| &table.personal);
        of_sagas.chain(of_calls).chain(of_operations).chain(of_routes).chain(of_tables)
    }

    /// Each event that the service may publish, with the subscribers and publishers that declare it.
    pub fn emitters(&self) -> BTreeMap<&EventType, Vec<&str>> {
        let mut emitters: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let of_subscribers = self.subscribers.iter().map(|subscriber| (&subscriber.name, &subscriber.publishes));
        for (name, events) in of_subscribers.chain(&self.publishers) {
            for event in events {
                emitters.entry(event).or_default().push(name.as_str());
            }
        }
        emitters
    }
}

/// The copy of an event's schema beside `file`. Its stem is a valid module name in any language.
pub fn schema_path(file: &Path, event_type: &EventType) -> PathBuf {
    file.with_file_name(SCHEMAS).join(event_type.to_string().replace('.', "_") + ".json")
}

fn schema((name, text): (&Spanned<String>, &Spanned<String>)) -> Result<(EventType, Value), Located> {
    let schema = serde_json::from_str(text.get_ref());
    Ok((event_type(name)?, schema.map_err(|error| (text.span(), format!("this schema is not JSON: {error}")))?))
}

/// The subscribers, and then the steps of each saga.
fn subscribers(file: &File, service: &str) -> Result<Vec<Subscriber>, Located> {
    let plain = file.subscribers.iter().map(|(key, table)| (key, table, None));
    let steps =
        file.sagas.iter().flat_map(|(saga, it)| it.steps.iter().map(move |(key, table)| (key, table, Some(saga))));
    let mut subscribers: Vec<Subscriber> = Vec::new();
    for (key, table, saga) in plain.chain(steps) {
        let new = match saga {
            Some(saga) => library::step(saga.get_ref(), key, table, service)?,
            None => plain_subscriber(key, table, service)?,
        };
        library::check_give_up(file, table, &new)?;
        if subscribers.iter().any(|old| old.name == new.name) {
            return Err((key.span(), "a subscriber or another step has this name too: rename one".to_owned()));
        }
        // They share one consumer, so each receives every version that either asks for.
        let differs = |old: &&Subscriber| (&old.event, &old.older_majors) != (&new.event, &new.older_majors);
        if let Some(old) = subscribers.iter().filter(|old| old.event.same_event(&new.event)).find(differs) {
            let problem = format!("{} reads other major versions of this event: give both the same", old.name);
            return Err((table.event.span(), problem));
        }
        subscribers.push(new);
    }
    Ok(subscribers)
}

fn plain_subscriber(key: &Spanned<String>, table: &Table, service: &str) -> Result<Subscriber, Located> {
    if let Some(field) = &table.key {
        return Err((field.span(), "only a step of a saga has a `key`: remove it".to_owned()));
    }
    if let Some(transaction) = &table.transaction {
        return Err((transaction.span(), "only a step of a saga has `transaction`: remove it".to_owned()));
    }
    let url = table.url.as_ref().ok_or_else(|| (key.span(), "missing field `url`".to_owned()))?;
    subscriber(name(key)?, address(url.get_ref()).map_err(|problem| (url.span(), problem))?, table, service)
}

fn subscriber(name: String, address: Address, table: &Table, service: &str) -> Result<Subscriber, Located> {
    let event = event_type(&table.event)?;
    Ok(Subscriber {
        name,
        older_majors: older_majors(&table.older_majors, &event)?,
        event,
        address,
        publishes: own_events(&table.publishes, service)?,
        at_most_per_key: table.at_most_per_key.or(table.recurring.then_some(Reaction::RECURRING)),
        mode: table.mode,
        options: options(table)?,
        personal: table.personal.clone(),
        step: None,
    })
}

fn options(table: &Table) -> Result<Options, Located> {
    let default = Policy::default();
    let first = duration(table.backoff.as_ref(), default.backoff.first)?;
    let longest = duration(table.backoff_max.as_ref(), default.backoff.longest.max(first))?;
    Ok(Options {
        policy: Policy {
            attempts_max: table.attempts.map_or(default.attempts_max, NonZeroU32::get),
            backoff: Backoff { first, longest },
            timeout: duration(table.timeout.as_ref(), default.timeout)?,
        },
        gives_up: table.give_up.as_ref().is_some_and(|give_up| *give_up.get_ref()),
        give_up_after: table.give_up_after.as_ref().map(parse_duration).transpose()?,
        concurrency: table.concurrency.unwrap_or(NonZeroU16::MIN.saturating_add(15)).into(),
        fairness: fairness(table)?,
        rate_limit: table.rate_limit.as_ref().map(rate).transpose()?,
        batch: table.batch.as_ref().map_or(NonZeroU16::MIN, |batch| *batch.get_ref()).into(),
        // The runtime's names live as long as the process.
        read_model: table.read_model.as_ref().map(name).transpose()?.map(|name| &*name.leak()),
        rebuilds: table.reset.as_ref().is_some_and(|reset| *reset.get_ref()),
        ..Options::DEFAULT
    })
}

fn older_majors(listed: &[Spanned<u16>], event: &EventType) -> Result<Vec<u16>, Located> {
    if let Some(major) = listed.iter().find(|major| !(1..event.major).contains(major.get_ref())) {
        return Err((major.span(), format!("{} is no older major version of {event}", major.get_ref())));
    }
    let mut majors: Vec<u16> = listed.iter().map(|major| *major.get_ref()).collect();
    majors.sort_unstable();
    majors.dedup();
    Ok(majors)
}

fn fairness(table: &Table) -> Result<Option<Fairness>, Located> {
    let Some(name) = &table.fair_among else {
        let problem = "`rate_for_each` needs the context value to count by: add `fair_among = \"tenant\"`";
        return table.rate_for_each.as_ref().map_or(Ok(None), |rate| Err((rate.span(), problem.to_owned())));
    };
    // The runtime's names live as long as the process.
    let key = ContextKey::<String>::checked(name.get_ref().clone().leak()).ok_or_else(|| {
        (
            name.span(),
            format!("{:?} cannot name a context value: use 1 to 17 lower-case letters and digits", name.get_ref()),
        )
    })?;
    let fairness = Fairness::among(key);
    Ok(Some(table.rate_for_each.as_ref().map(rate).transpose()?.map_or(fairness, |rate| fairness.rate_for_each(rate))))
}

fn rate(text: &Spanned<String>) -> Result<Rate, Located> {
    let parts = text.get_ref().split_once('/');
    match parts.map(|(starts, unit)| (starts.trim().parse().map(NonZeroU32::get), unit.trim())) {
        Some((Ok(starts), "s")) => Ok(Rate::per_second(starts)),
        Some((Ok(starts), "min")) => Ok(Rate::per_minute(starts)),
        Some((Ok(starts), "h")) => Ok(Rate::per_hour(starts)),
        _ => Err((text.span(), format!("{:?} is no rate, such as \"10/s\", \"30/min\" or \"100/h\"", text.get_ref()))),
    }
}

fn name(key: &Spanned<String>) -> Result<String, Located> {
    let name = key.get_ref();
    if envelope::is_token(&name.replace('-', "_")) {
        return Ok(name.clone());
    }
    let rule = "begin with a lower-case letter, and use at most 32 lower-case letters, digits, - and _";
    Err((key.span(), format!("{name:?} cannot name a subscriber or a publisher: {rule}")))
}

fn event_type(text: &Spanned<String>) -> Result<EventType, Located> {
    text.get_ref().parse().map_err(|error| (text.span(), format!("{error}")))
}

fn own_events(names: &[Spanned<String>], service: &str) -> Result<Vec<EventType>, Located> {
    names.iter().map(|name| own_event(name, service)).collect()
}

fn own_event(name: &Spanned<String>, service: &str) -> Result<EventType, Located> {
    match event_type(name)? {
        event if event.domain == service => Ok(event),
        event => Err((name.span(), format!("{service} cannot publish {event}, which belongs to {}", event.domain))),
    }
}

fn duration(text: Option<&Spanned<String>>, default: Duration) -> Result<Duration, Located> {
    text.map_or(Ok(default), parse_duration)
}

fn parse_duration(text: &Spanned<String>) -> Result<Duration, Located> {
    let parsed = humantime::parse_duration(text.get_ref()).ok();
    let problem = || (text.span(), format!("{:?} is no duration from 1ms to 24h, such as \"30s\"", text.get_ref()));
    parsed.filter(|duration| (Duration::from_millis(1)..=DURATION_MAX).contains(duration)).ok_or_else(problem)
}

fn address(text: &str) -> Result<Address, String> {
    if text.starts_with('/') { Ok(Address::Path(text.to_owned())) } else { http_url(text).map(Address::Url) }
}

/// Parses an address that the sidecar can post to. The error omits it, because it may hold a password.
pub fn http_url(text: &str) -> Result<Url, String> {
    let problem = match Url::parse(text) {
        Ok(url) if url.scheme() == "https" => "the sidecar has no TLS client: post to a proxy that adds TLS",
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            "the URL has credentials: remove them, and verify the signature instead"
        }
        Ok(url) if url.scheme() == "http" => return Ok(url),
        _ => "a URL begins with http://, and a path with /",
    };
    Err(problem.to_owned())
}

#[cfg(test)]
mod tests;
