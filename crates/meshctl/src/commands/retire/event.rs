//! `retire event`.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::{fmt, fs};

use anyhow::Context;
use cli_base::names::advice;
use cli_base::outcome::Failure;
use envelope::EventType;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::{Place, place};
use protocol::nats::DeclaredSubscriber;
use sagamesh_contracts::Roles;
use scaffold::sync::SyncFiles;

use super::Report;
use super::deployed::{Deployed, Rewritten};

/// An event, or one of its major versions.
#[derive(Debug, Clone)]
pub(super) struct Name {
    event: String,
    major: Option<u16>,
}

pub(super) struct Retirement {
    name: Name,
    records: Vec<Rewritten>,
    /// The publisher's project, with only the files that change.
    local: Option<(Project, ContractFiles)>,
}

impl Retirement {
    pub(super) async fn plan(mesh: &Deployed, name: &Name, project: Option<Project>) -> anyhow::Result<(Self, Report)> {
        let event = name.event.as_str();
        let publisher = Roles::owner(&name.event);
        let project = project.filter(|project| project.service(publisher).is_ok());
        let own = project.as_ref().map(|it| ContractFiles::read(&it.name, &it.contracts)).transpose()?;
        let majors = name.majors(own.iter().chain(&mesh.contracts))?;
        let is_deployed = name.is_published(&mesh.contracts)?;
        let mut report = Report { name: name.to_string(), unchecked: mesh.unchecked(), ..Report::default() };

        let remaining = &mesh.registry.majors(event) - &majors;
        let depends = |service: &str, subscriber: &DeclaredSubscriber| {
            // The publisher's own subscribers change with the deployment that ends the event.
            let is_replaced = is_deployed && service == publisher;
            let reads = |majors: &BTreeSet<u16>| subscriber.majors.iter().any(|major| majors.contains(major));
            subscriber.event == event && reads(&majors) && !reads(&remaining) && !is_replaced
        };
        report.obstacles = mesh.registry.dependants(&mesh.broker, depends).await?;
        if name.is_published(own.as_slice())? || is_deployed && own.is_none() {
            report.obstacles.insert(format!(
                "{publisher} still publishes {name}: delete that code, and run `meshctl sync` and this command in its project"
            ));
        }

        let records = mesh.rewrite(|_, contracts| {
            for files in contracts {
                if !is_deployed && files.services()?.contains(publisher) {
                    files.retire(event, &majors)?;
                }
            }
            Ok(())
        })?;
        report.steps.extend(records.iter().map(|(it, _)| format!("remove it from the declarations of {}", it.owner)));
        let mut local = project.zip(own);
        if let Some((_, changed)) = &mut local {
            let before = changed.files.clone();
            changed.retire(event, &majors)?;
            changed.files.retain(|file, bytes| before.get(file) != Some(bytes));
            report
                .steps
                .extend(changed.files.keys().map(|file| format!("write {}", changed.path.join(file).display())));
        }
        if is_deployed {
            report.steps.push(format!("leave it in the mesh until {publisher} is deployed without it"));
        }
        Ok((Self { name: name.clone(), records, local }, report))
    }

    pub(super) async fn run(self, mesh: &Deployed) -> anyhow::Result<()> {
        mesh.store(self.records).await?;
        let (name, Some((project, changed))) = (self.name, self.local) else { return Ok(()) };
        for (file, bytes) in &changed.files {
            let path = changed.path.join(file);
            fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        }
        // Every project that uses `sync` has this file. Like the Helm values, it is derived from the catalogue.
        if project.contracts.join("asyncapi.json").is_file() {
            let synced = SyncFiles::default().of(&project).await;
            synced.with_context(|| format!("{name} is retired, but `meshctl sync` has to be run again"))?;
        }
        let mut declared = project.catalogue()?.services.into_iter().flat_map(|entry| entry.events);
        anyhow::ensure!(
            !declared.any(|declared| name.selects(&declared.event_type)),
            "the code still declares {name}: delete its type, and run this command again"
        );
        Ok(())
    }
}

impl Name {
    fn selects(&self, event_type: &EventType) -> bool {
        event_type.qualified_name() == self.event && self.major.is_none_or(|major| major == event_type.major)
    }

    /// The selected versions that have a schema or a catalogue entry.
    fn majors<'a>(&self, contracts: impl Iterator<Item = &'a ContractFiles>) -> anyhow::Result<BTreeSet<u16>> {
        let mut known = BTreeSet::new();
        for files in contracts {
            known.extend(
                files.catalogue()?.services.into_iter().flat_map(|it| it.events).map(|declared| declared.event_type),
            );
            for (file, _) in files.below("schemas") {
                if let Some(Place::Schema(event, major, _)) = place(file) {
                    known.insert(format!("{event}.v{major}").parse()?);
                }
            }
        }
        let majors: BTreeSet<u16> = known.iter().filter(|it| self.selects(it)).map(|it| it.major).collect();
        if majors.is_empty() {
            let spell = |it: &EventType| if self.major.is_some() { it.to_string() } else { it.qualified_name() };
            let names: BTreeSet<String> = known.iter().map(spell).collect();
            let advice = advice(&self.to_string(), names.iter().map(String::as_str));
            return Err(Failure::usage(format!("there is no event {self}: {advice}")));
        }
        Ok(majors)
    }

    /// Whether a handler in these contracts publishes it.
    fn is_published(&self, contracts: &[ContractFiles]) -> anyhow::Result<bool> {
        for files in contracts {
            for entry in files.catalogue()?.services {
                let of_actions = entry.actions.iter().map(|action| &action.emits);
                let mut emitted = of_actions.chain(entry.reactions.iter().map(|reaction| &reaction.emits)).flatten();
                if entry.events.iter().any(|declared| self.selects(&declared.event_type))
                    && emitted.any(|it| *it == self.event)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text.parse::<EventType>(), format!("{text}.v1").parse::<EventType>()) {
            (Ok(version), _) => Ok(Self { event: version.qualified_name(), major: Some(version.major) }),
            (_, Ok(first)) => Ok(Self { event: first.qualified_name(), major: None }),
            _ => Err("expected a name such as orders.order_created or orders.order_created.v1"),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.event)?;
        self.major.iter().try_for_each(|major| write!(f, ".v{major}"))
    }
}
