//! Implements `plan`, `diff` and `apply` for one owner of a mesh, covering the server's assets and the stored declarations.

use std::fmt;

use cli_base::output::say;
use client::broker::{Broker, RequestError};
use client::declarations::store::{self, Packed};
use client::declarations::{Installed, Record, Submission};
use project::nats::Declaration;
use serde::Serialize;
use serde_json::Value;

use crate::ownership::{Foreign, Ownership};
use crate::subscribers::{self, Kept};
use crate::{Action, Live, Plan, additions};

/// How a mesh differs from what one owner declares.
#[derive(Debug, Serialize)]
pub struct Report {
    /// For `apply`: whether the changes were made. If any is refused, none is made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<bool>,
    #[serde(flatten)]
    pub plan: Plan,
    owner: Option<String>,
    /// The assets of other owners, which do not count as drift.
    of_others: Vec<Foreign>,
    /// The subscribers that stay declared although the files lack them. They do not count as drift either.
    kept_subscribers: Vec<Kept>,
    declarations: Stored,
}

/// The inputs of a plan.
struct Planned {
    /// The owner's declaration, as it is stored.
    declaration: Declaration,
    /// The same, with the `since` of each new subscriber.
    dated: Declaration,
    live: Live,
}

/// The state of the owner's stored declarations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Stored {
    /// None are stored. This is not drift: earlier releases and other provisioning methods store none.
    NotInstalled,
    /// Catalogue, flows or schemas have changed since they were installed.
    Outdated,
    /// They match the submission, or there is nothing to compare.
    Current,
    /// This `apply` stored them.
    Installed,
}

impl Stored {
    /// Compares the submission's contracts with those that its owner has installed.
    pub fn of(submission: &Submission, installed: &Installed) -> anyhow::Result<Self> {
        let Some(owner) = &submission.owner else { return Ok(Self::Current) };
        let Some(record) = installed.record(owner) else { return Ok(Self::NotInstalled) };
        let parts = Packed::new(&submission.contracts)?.map(|packed| packed.parts());
        Ok(if submission.contracts.is_empty() || parts == record.contracts { Self::Current } else { Self::Outdated })
    }
}

/// Compares a mesh with what an owner declares.
pub async fn compare(
    broker: &Broker,
    submission: &Submission,
    installed: &Installed,
    take_over: bool,
) -> anyhow::Result<Report> {
    let (report, _) = plan_for_owner(broker, &Ownership { submission, installed, take_over }).await?;
    Ok(report)
}

async fn plan_for_owner(broker: &Broker, ownership: &Ownership<'_>) -> anyhow::Result<(Report, Planned)> {
    let Ownership { submission, installed, .. } = ownership;
    let live = crate::live(broker, &submission.declaration).await?;
    let declaration = ownership.declaration(&live)?;
    let dated = additions::dated(broker, &declaration, &live, installed).await?;
    let mut plan = crate::plan(broker, &dated).await?;
    let of_others = ownership.review(&mut plan, &live);
    let declarations = Stored::of(submission, installed)?;
    let (owner, kept_subscribers) = (submission.owner.clone(), subscribers::kept(&declaration, &live));
    let report = Report { applied: None, plan, owner, of_others, kept_subscribers, declarations };
    Ok((report, Planned { declaration, dated, live }))
}

/// Applies what an owner declares and stores it in the mesh, or does nothing when a part of it is refused.
pub async fn install(
    broker: &Broker,
    submission: &Submission,
    installed: &Installed,
    take_over: bool,
) -> anyhow::Result<Report> {
    let ownership = Ownership { submission, installed, take_over };
    let (mut report, Planned { declaration, dated, live }) = plan_for_owner(broker, &ownership).await?;
    if report.plan.refused().next().is_some() {
        return Ok(Report { applied: Some(false), ..report });
    }
    let applied = crate::apply(broker, &dated).await?;
    if !applied.applied {
        return Ok(Report { applied: Some(false), plan: applied.plan, ..report });
    }
    report.applied = Some(true);
    let Some(owner) = submission.owner.clone() else { return Ok(report) };
    let (before, packed) = (installed.record(&owner), Packed::new(&submission.contracts)?);
    // Folders outside a project carry no contracts, so keep the installed ones.
    let kept = before.filter(|_| submission.contracts.is_empty()).and_then(|before| before.contracts.clone());
    let replicas = [live.stream.as_ref(), Some(&declaration.stream)].into_iter().flatten();
    let replicas = replicas.filter_map(|config| config.get("num_replicas").and_then(Value::as_u64)).fold(1, u64::max);
    let owns = ownership.claims(&report.plan, &live);
    let record = Record { owner, nats: declaration, owns, contracts: packed.as_ref().map(Packed::parts).or(kept) };
    match store::write(broker, (&record, before), packed.as_ref(), replicas).await {
        Ok(()) if before == Some(&record) => {}
        Ok(()) => report.declarations = Stored::Installed,
        // Services run without stored declarations, so missing permissions or tight limits must not block a deployment.
        Err(error @ (RequestError::Refused(_) | RequestError::Api { .. })) if !error.is_unavailable() => {
            say(format_args!(
                "warning: the declarations are not stored in the stream {}: {error}. Commands are right for this mesh only in \
                 the project's folder",
                store::STREAM
            ));
        }
        Err(error) => return Err(error.during("cannot store the declarations")),
    }
    Ok(report)
}

impl Report {
    /// Whether nothing differs, but for the entries that a consumer of an earlier release lacks.
    pub(crate) fn is_clean(&self) -> bool {
        self.plan.assets.iter().all(|asset| asset.action == Action::None || asset.only_adopts())
            && self.plan.unknown_consumers.is_empty()
            && self.declarations != Stored::Outdated
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.plan)?;
        for Foreign { kind, name, owner } in &self.of_others {
            writeln!(f, "{kind} {name}: belongs to {owner}")?;
        }
        self.kept_subscribers.iter().try_for_each(|kept| writeln!(f, "{kept}"))?;
        let state = match self.declarations {
            Stored::NotInstalled => "not installed",
            Stored::Outdated => "the installed contracts differ from the files",
            Stored::Current => "as installed",
            Stored::Installed => "installed",
        };
        self.owner.iter().try_for_each(|owner| writeln!(f, "declarations of {owner}: {state}"))?;
        match (self.applied, self.plan.changes_anything() || self.declarations == Stored::Installed) {
            (None, _) => Ok(()),
            (Some(false), _) => writeln!(f, "nothing was changed, because part of the plan is refused"),
            (Some(true), false) => writeln!(f, "nothing to do"),
            (Some(true), true) => writeln!(f, "done"),
        }
    }
}
