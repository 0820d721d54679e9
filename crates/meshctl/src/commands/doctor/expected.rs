//! What `doctor` compares a mesh with.

use std::collections::BTreeMap;

use super::{Check, Finding, State};
use crate::client::broker::Broker;
use crate::commands::flows::read::STREAM;
use crate::commands::streams::Stored;
use crate::declarations::{Installed, Submission, store};
use crate::project::nats::{Config, Declaration};

/// The declarations on this machine.
pub(super) struct Local {
    pub(super) submission: Option<Submission>,
    /// Flags name them, so that they count more than what is installed.
    pub(super) is_chosen: bool,
}

/// What the mesh should be.
pub(super) struct Expected {
    pub(super) submission: Submission,
    pub(super) installed: Installed,
    /// Where that is known from.
    pub(super) check: Option<Check>,
}

impl Local {
    pub(super) async fn resolve(self, broker: &Broker) -> anyhow::Result<Expected> {
        let installed = match store::read(broker).await {
            Ok(installed) => installed,
            Err(error) => {
                let remedy = "until they can be read, run `meshctl doctor` in the project's folder";
                let check = Check::bad(Finding::StreamUnreadable, State::Skipped, NAME, format!("{error:#}"), remedy);
                let submission = self.submission.unwrap_or_else(only_the_stream);
                return Ok(Expected { submission, installed: Installed::default(), check: Some(check) });
            }
        };
        let check = judge(self.submission.as_ref().filter(|_| !self.is_chosen), &installed)?;
        let submission = match self.submission.filter(|_| self.is_chosen || installed.is_empty()) {
            Some(submission) => submission,
            None => Submission::installed_or_shop(&installed)?,
        };
        Ok(Expected { submission, installed, check })
    }
}

const NAME: &str = "declarations";

/// Nothing when none are installed, as in a mesh that is provisioned by other means.
fn judge(project: Option<&Submission>, installed: &Installed) -> anyhow::Result<Option<Check>> {
    if installed.is_empty() {
        return Ok(None);
    }
    let detail = format!("installed by {}", installed.owners().join(", "));
    let Some(project) = project else { return Ok(Some(Check::ok(NAME, detail))) };
    let (finding, fault) = match Stored::of(project, installed)? {
        Stored::NotInstalled => (Finding::AssetMissing, "are not among them"),
        Stored::Outdated => (Finding::AssetDrifted, "have changed since"),
        Stored::Current | Stored::Installed => return Ok(Some(Check::ok(NAME, detail))),
    };
    let detail = format!("{detail}; those of {} {fault}", project.owner.as_deref().unwrap_or_default());
    let remedy = "if this is the project's mesh, run `meshctl streams apply`";
    Ok(Some(Check::bad(finding, State::Warning, NAME, detail, remedy)))
}

/// The shop would be a guess, and its services would be reported as down.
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
