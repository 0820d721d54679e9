//! `explore.json`: what a project tells `explore` beyond its contracts.

use std::collections::{BTreeMap, BTreeSet};

use cli_base::json::read_json;
use cli_base::outcome::Failure;
use envelope::json::Json;
use project::Project;
use project::catalogue::Catalogue;
use serde::Deserialize;

pub(crate) const FILE: &str = "explore.json";

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Results of outside calls, by `<service>/<subscriber>`.
    pub(crate) calls: BTreeMap<String, Vec<Json>>,
    /// The effects and undos that may occur more than once for a key, as `<domain>.<event>`.
    pub(crate) repeatable: BTreeSet<String>,
}

impl Settings {
    pub(crate) fn read(project: &Project, catalogue: &Catalogue) -> anyhow::Result<Self> {
        let path = project.root.join(FILE);
        let settings: Self = if path.exists() { read_json(&path)? } else { Self::default() };
        if let Some(name) = settings.repeatable.iter().find(|name| catalogue.event(name).is_none()) {
            return Err(Failure::usage(format!(
                "{FILE}: `repeatable` names {name:?}, which is no declared DOMAIN.EVENT"
            )));
        }
        Ok(settings)
    }
}
