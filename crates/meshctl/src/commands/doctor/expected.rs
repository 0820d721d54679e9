//! Chooses the declarations that `doctor` compares a mesh with.

use std::collections::BTreeMap;

use client::STREAM;
use client::broker::Broker;
use client::declarations::{Installed, Record, Submission, store};
use deploy::{Plan, Stored};
use project::nats::{Config, Declaration};

use super::{Check, Finding, State};

/// The declarations on this machine.
pub(super) struct Local {
    pub(super) submission: Option<Submission>,
    /// Whether `--dir` selected them, in which case they take precedence over the installed ones.
    pub(super) is_chosen: bool,
    /// Whether the mesh is a `dev` run with other projects too. It has installed all their declarations as one.
    pub(super) is_one_of_several: bool,
}

/// The expected state of the mesh.
pub(super) struct Expected {
    pub(super) submission: Submission,
    pub(super) installed: Installed,
    /// The check that reports where the declarations came from.
    pub(super) check: Option<Check>,
}

impl Local {
    pub(super) async fn resolve(self, broker: &Broker) -> anyhow::Result<Expected> {
        let installed = match store::read(broker).await {
            Ok(installed) => installed,
            Err(error) => {
                let remedy = "until they can be read, run `meshctl doctor` in the project's folder";
                let check = Check::skipped(Finding::StreamUnreadable, NAME, format!("{error:#}")).with_remedy(remedy);
                let submission = self.submission.unwrap_or_else(only_the_stream);
                return Ok(Expected { submission, installed: Installed::default(), check: Some(check) });
            }
        };
        let check = judge(self.submission.as_ref().filter(|_| !self.is_chosen && !self.is_one_of_several), &installed)?;
        let submission = match self.submission.filter(|_| self.is_chosen || installed.is_empty()) {
            Some(submission) => submission,
            None if installed.is_empty() => only_the_stream(),
            None => Submission::installed(&installed)?,
        };
        Ok(Expected { submission, installed, check })
    }
}

impl Expected {
    /// Suggests Helm as the remedy for assets that a release owns, because a project's files lack the release's values.
    /// `checks` must begin with one check for each asset of the plan.
    pub(super) fn with_remedies(&self, plan: &Plan, mut checks: Vec<Check>) -> Vec<Check> {
        for (asset, check) in plan.assets.iter().zip(&mut checks).filter(|(_, check)| check.state == State::Failed) {
            if let Some(record) = self.installed.owner_of(asset.kind, &asset.name).filter(|record| record.is_of_helm())
            {
                check.remedy = Some(format!("run `helm upgrade --reset-then-reuse-values` for {}", record.owner));
            }
        }
        checks
    }
}

const NAME: &str = "declarations";

/// Compares the project's declarations with the installed ones. Returns `None` if none are installed, as in a mesh provisioned
/// by other means.
fn judge(project: Option<&Submission>, installed: &Installed) -> anyhow::Result<Option<Check>> {
    if installed.is_empty() {
        return Ok(None);
    }
    let detail = format!("installed by {}", installed.owners().join(", "));
    let Some(project) = project else { return Ok(Some(Check::ok(NAME, detail))) };
    let (finding, fault) = match Stored::of(project, installed)? {
        // Helm releases install under their own names, and `streams apply` would add what their values leave out.
        Stored::NotInstalled if installed.0.iter().any(Record::is_of_helm) => return Ok(Some(Check::ok(NAME, detail))),
        Stored::NotInstalled => (Finding::AssetMissing, "are not among them"),
        Stored::Outdated => (Finding::AssetDrifted, "have changed since"),
        Stored::Current | Stored::Installed => return Ok(Some(Check::ok(NAME, detail))),
    };
    let detail = format!("{detail}; those of {} {fault}", project.owner.as_deref().unwrap_or_default());
    let remedy = "if this is the project's mesh, run `meshctl streams apply`";
    Ok(Some(Check::warning(finding, NAME, detail, remedy)))
}

/// A fallback that declares only the stream.
fn only_the_stream() -> Submission {
    let declaration = Declaration {
        stream: Config::from_iter([("name".to_owned(), STREAM.into())]),
        side_streams: BTreeMap::new(),
        consumers: BTreeMap::new(),
        buckets: BTreeMap::new(),
        users: Vec::new(),
    };
    Submission { owner: None, declaration, defaults: [STREAM.to_owned()].into(), contracts: Vec::new() }
}
