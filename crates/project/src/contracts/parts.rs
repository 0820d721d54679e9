//! Divides a project's contracts by service, and removes retired events from them.

use std::collections::{BTreeMap, BTreeSet};

use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::{Flow, Roles};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::files::{ContractFiles, RETIRED};
use crate::catalogue::{FLOWS, ROLES};

impl ContractFiles {
    /// The names of the services in the catalogue.
    pub fn services(&self) -> anyhow::Result<BTreeSet<String>> {
        Ok(self.catalogue()?.services.into_iter().map(|entry| entry.service).collect())
    }

    /// The contracts that one service's Helm release installs.
    pub fn of_service(&self, service: &str) -> anyhow::Result<Self> {
        let mut others = self.services()?;
        others.remove(service);
        self.without(&others)
    }

    /// Leaves out these services' entries, schemas, needs and roles, and the flows that they start. The names of personal fields
    /// stay, because the stream may still hold events that have them.
    pub fn without(&self, services: &BTreeSet<String>) -> anyhow::Result<Self> {
        let is_kept = |name: &str| !services.contains(Roles::owner(name));
        let (kept, removed): (Vec<_>, Vec<_>) =
            self.entries()?.into_iter().partition(|(_, entry)| is_kept(&entry.service));
        let mut rest = self.clone();
        if removed.is_empty() {
            return Ok(rest);
        }
        let shared: BTreeSet<&String> = kept.iter().flat_map(|(_, entry)| entry.needs.values()).collect();
        for (file, entry) in &removed {
            for name in entry.needs.values().filter(|need| !shared.contains(need)).chain([file]) {
                rest.files.remove(name);
            }
        }
        rest.files.retain(|name, _| name.strip_prefix("schemas/").filter(|it| it.contains('/')).is_none_or(is_kept));
        rest.edit("schemas/lock.json", |lock: &mut BTreeMap<String, String>| lock.retain(|name, _| is_kept(name)))?;
        rest.edit(ROLES, |roles: &mut Roles| roles.retain(is_kept))?;
        rest.edit(RETIRED, |retired: &mut BTreeSet<String>| retired.retain(|name| is_kept(name)))?;
        rest.retain_flows(is_kept)?;
        Ok(rest)
    }

    /// Moves versions of an event from the catalogue to `retired.json`. Their schemas stay, as every released file does.
    pub fn retire(&mut self, event: &str, majors: &BTreeSet<u16>) -> anyhow::Result<()> {
        let types: BTreeSet<String> = majors.iter().map(|major| format!("{event}.v{major}")).collect();
        for (file, _) in self.entries()? {
            self.edit(&file, |entry: &mut ServiceEntry| {
                entry.events.retain(|event| !types.contains(&event.event_type.to_string()));
            })?;
        }
        if self.catalogue()?.event(event).is_none() {
            self.edit(ROLES, |roles: &mut Roles| roles.retain(|name| name != event))?;
            self.retain_flows(|entry| entry != event)?;
        }
        self.edit(RETIRED, |retired: &mut BTreeSet<String>| retired.extend(types))
    }

    fn retain_flows(&mut self, keeps_entry: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        for file in [FLOWS.to_owned(), format!("catalogue/{FLOWS}")] {
            self.edit(&file, |flows: &mut Vec<Flow>| flows.retain(|flow| keeps_entry(&flow.entry)))?;
        }
        Ok(())
    }

    /// Rewrites a JSON file, if `change` changes its content.
    fn edit<T>(&mut self, name: &str, change: impl FnOnce(&mut T)) -> anyhow::Result<()>
    where
        T: Clone + Default + PartialEq + Serialize + DeserializeOwned,
    {
        let before: T = self.json(name)?.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after != before {
            self.files.insert(name.to_owned(), (serde_json::to_string_pretty(&after)? + "\n").into_bytes());
        }
        Ok(())
    }
}
