//! One service's declaration, reduced to what other services depend on. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use envelope::Timestamp;
use project::contracts::files::ContractFiles;
use project::contracts::folder::hash;
use project::nats::Config;
use protocol::nats::DeclaredSubscriber;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde_json::{Value, json};

/// The length of the hash that names a declaration.
pub(crate) const HASH_DIGITS: usize = 12;
/// The length of a heartbeat's `contract`.
const CONTRACT_DIGITS: usize = 16;

/// Declarations by the names of their services.
pub(super) type Services = BTreeMap<String, Service>;

/// The events that a service publishes and reads.
#[derive(Debug, Clone, Default)]
pub(super) struct Service {
    pub(super) name: String,
    /// Names this declaration. It is the same in a project and in the service's Helm values.
    pub(super) hash: String,
    /// The `contract` in the heartbeats of a replica that has these subscribers.
    pub(super) contract: String,
    /// Whether only its consumer is declared, so that its events are unknown.
    pub(super) is_only_consumer: bool,
    /// The major versions of each event that it declares.
    pub(super) events: BTreeMap<String, BTreeSet<u16>>,
    /// The events that a handler publishes. An event stays declared when its code is deleted, until it is retired.
    pub(super) emitted: BTreeSet<String>,
    /// The events that have a retired version.
    pub(super) retired: BTreeSet<String>,
    pub(super) subscribers: BTreeMap<String, DeclaredSubscriber>,
    /// The schemas that it guarantees, by event type.
    pub(super) schemas: BTreeMap<String, Value>,
    /// The fields that it reads, by event type.
    pub(super) needs: BTreeMap<String, Value>,
    /// Whether it has a schema for each of its events, and needs for each of its subscribers.
    pub(super) has_fields: bool,
}

/// A declaration that a service has or had.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) service: Service,
    pub(super) applied_at: Option<Timestamp>,
    /// When its owner applied other contracts.
    pub(super) replaced_at: Option<Timestamp>,
}

impl Service {
    /// The services of these contracts.
    pub(super) fn all(contracts: &[ContractFiles]) -> anyhow::Result<Vec<Self>> {
        let mut all = Vec::new();
        for files in contracts {
            for entry in files.catalogue()?.services {
                all.push(Self::of(&entry, files)?);
            }
        }
        Ok(all)
    }

    fn of(entry: &ServiceEntry, files: &ContractFiles) -> anyhow::Result<Self> {
        let mut service = Self { name: entry.service.clone(), ..Self::default() };
        for declared in &entry.events {
            let event = declared.event_type.qualified_name();
            let major = declared.event_type.major;
            let schema = files.schema(&format!("schemas/{event}/v{major}/r{}.schema.json", declared.revision))?;
            service.schemas.extend(schema.map(|schema| (declared.event_type.to_string(), schema)));
            service.events.entry(event).or_default().insert(major);
        }
        for (event_type, file) in &entry.needs {
            service.needs.extend(files.schema(file)?.map(|need| (event_type.clone(), need)));
        }
        service.has_fields = service.schemas.len() == entry.events.len();
        service.emitted.extend(entry.actions.iter().flat_map(|action| action.emits.clone()));
        let mut subscriptions = BTreeSet::new();
        for reaction in &entry.reactions {
            service.emitted.extend(reaction.emits.clone());
            let majors = [&reaction.lifts[..], &reaction.majors[..]].concat();
            let subscriber = DeclaredSubscriber { event: reaction.on.clone(), majors, since: None };
            service.subscribers.insert(reaction.subscriber.clone(), subscriber);
            for event_type in reaction.types().skip(reaction.lifts.len()) {
                service.has_fields &= service.needs.contains_key(&event_type);
                subscriptions.insert(format!("{} {event_type}\n", reaction.subscriber));
            }
        }
        service.retired = files.retired()?.iter().filter_map(|it| Some(it.rsplit_once('.')?.0.to_owned())).collect();
        service.contract = digest(&String::from_iter(subscriptions), CONTRACT_DIGITS);
        service.hash = digest(&json!([entry, service.schemas, service.needs]).to_string(), HASH_DIGITS);
        Ok(service)
    }

    /// A service that has a consumer and no catalogue entry.
    pub(super) fn of_consumer(name: &str, config: &Config) -> Self {
        let subscribers = DeclaredSubscriber::all(config);
        let filters: BTreeMap<_, _> = subscribers.iter().map(|(name, it)| (name, it.filters())).collect();
        let hash = digest(&json!([name, filters]).to_string(), HASH_DIGITS);
        Self { name: name.to_owned(), hash, is_only_consumer: true, subscribers, ..Self::default() }
    }

    /// The hash of a service among these. Its absence has one too, so that a removal can be overridden.
    pub(super) fn hash_in(services: &Services, name: &str) -> String {
        services.get(name).map_or_else(|| digest(name, HASH_DIGITS), |service| service.hash.clone())
    }
}

fn digest(text: &str, digits: usize) -> String {
    hash(text.as_bytes()).chars().take(digits).collect()
}
