//! `explore.json`: what a project tells `explore` beyond its contracts.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use serde::Deserialize;

use crate::base::json::read_json;
use crate::base::outcome::Failure;
use crate::project::Project;
use crate::project::catalogue::Catalogue;

pub(super) const FILE: &str = "explore.json";

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    /// Results of outside calls, by `<service>/<subscriber>`.
    pub(super) calls: BTreeMap<String, Vec<Json>>,
    /// The effects and undos that may occur more than once for a key, as `<domain>.<event>`.
    pub(super) repeatable: BTreeSet<String>,
}

impl Settings {
    pub(super) fn read(project: &Project, catalogue: &Catalogue) -> anyhow::Result<Self> {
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
