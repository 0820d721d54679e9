//! `explore.json`: what a project tells `explore` beyond its contracts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use cli_base::json::read_json;
use cli_base::outcome::Failure;
use envelope::json::Json;
use project::Project;
use sandbox::judge::Judge;
use serde::Deserialize;

use crate::checklist::Check;

pub(crate) const FILE: &str = "explore.json";

/// Events are named `<domain>.<event>`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Whether a skipped check and a finding fail the run, as they do unless this is false.
    pub(crate) thorough: Option<bool>,
    /// Results of outside calls, by `<service>/<subscriber>`.
    pub(crate) calls: BTreeMap<String, Vec<Json>>,
    /// The outside calls that are really made for the demo requests, as `<service>/<subscriber>`.
    pub(crate) real_calls: BTreeSet<String>,
    /// The effects and undos that may occur more than once for a key.
    pub(crate) repeatable: BTreeSet<String>,
    /// For an event, those that it must come before.
    pub(crate) before: BTreeMap<String, BTreeSet<String>>,
    /// For a deadline, the events that end its wait.
    pub(crate) deadlines: BTreeMap<String, BTreeSet<String>>,
    /// For the event of a request, the events that it answers. Nobody sends it earlier.
    pub(crate) answers: BTreeMap<String, BTreeSet<String>>,
    /// For an undo, whether it has the key of the effect that it undoes.
    pub(crate) same_key: BTreeMap<String, bool>,
    /// The columns that count although they only rise or may follow the clock, as `<service>/<table>.<column>`.
    pub(crate) compare: BTreeSet<String>,
    pub(crate) waive: Waivers,
}

/// The gaps and differences that the project accepts, each with its reason.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Waivers {
    /// The checks that may be skipped. A check that can be made is still made.
    pub(crate) checks: BTreeMap<Check, String>,
    /// The tables and columns that are not compared, as `<service>/<table>` or `<service>/<table>.<column>`.
    pub(crate) rows: BTreeMap<String, String>,
    /// The scheduled events that may still have an effect after their wait has ended, or after their flow has.
    pub(crate) scheduled: BTreeMap<String, String>,
}

impl Settings {
    /// An added project says how its services behave. How strict the run is remains the choice of the project that runs it.
    pub(crate) fn read(project: &Project, judge: &Judge) -> anyhow::Result<Self> {
        let mut all = Self::read_file(project, judge)?;
        for other in &project.added {
            let theirs = Self::read_file(other, judge).with_context(|| format!("in {}", other.root.display()))?;
            for (call, results) in theirs.calls {
                all.calls.entry(call).or_default().extend(results);
            }
            for (first, later) in theirs.before {
                all.before.entry(first).or_default().extend(later);
            }
            all.real_calls.extend(theirs.real_calls);
            all.deadlines.extend(theirs.deadlines);
            all.answers.extend(theirs.answers);
            all.same_key.extend(theirs.same_key);
            all.repeatable.extend(theirs.repeatable);
            all.compare.extend(theirs.compare);
            all.waive.rows.extend(theirs.waive.rows);
            all.waive.scheduled.extend(theirs.waive.scheduled);
        }
        Ok(all)
    }

    fn read_file(project: &Project, judge: &Judge) -> anyhow::Result<Self> {
        let path = project.root.join(FILE);
        let settings: Self = if path.exists() { read_json(&path)? } else { Self::default() };
        settings.refuse_unknown_events(judge)?;
        if let Some((name, _)) = settings.before.iter().find(|(first, later)| later.contains(*first)) {
            return Err(Failure::usage(format!("{FILE}: `before` puts {name} before itself")));
        }
        Ok(settings)
    }

    fn refuse_unknown_events(&self, judge: &Judge) -> anyhow::Result<()> {
        let lists = [
            ("repeatable", Vec::from_iter(&self.repeatable)),
            ("before", events_in(&self.before)),
            ("deadlines", events_in(&self.deadlines)),
            ("answers", events_in(&self.answers)),
            ("same_key", Vec::from_iter(self.same_key.keys())),
            ("waive.scheduled", Vec::from_iter(self.waive.scheduled.keys())),
        ];
        for (setting, names) in lists {
            if let Some(name) =
                names.into_iter().find(|name| judge.catalogue.event(name).is_none() && !judge.teams.declares(name))
            {
                return Err(Failure::usage(format!(
                    "{FILE}: `{setting}` names {name:?}, which is no declared DOMAIN.EVENT"
                )));
            }
        }
        Ok(())
    }
}

fn events_in(setting: &BTreeMap<String, BTreeSet<String>>) -> Vec<&String> {
    setting.keys().chain(setting.values().flatten()).collect()
}

/// The line of the file that gives a setting this value for one event.
pub(crate) fn declaration(setting: &str, event: &str, value: impl serde::Serialize) -> String {
    format!("{setting:?}: {{ {event:?}: {} }}", serde_json::json!(value))
}
