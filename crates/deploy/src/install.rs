//! Implements `plan`, `diff` and `apply` for one owner of a mesh, covering the server's assets and the stored declarations.

use std::collections::BTreeSet;
use std::fmt;

use cli_base::output::say;
use client::broker::Broker;
use client::declarations::store::{self, Packed, Snapshot};
use client::declarations::{History, Installed, Record, Submission};
use project::nats::Declaration;
use serde::Serialize;
use serde_json::Value;

use crate::gate::{self, Answer, Deployment};
use crate::ownership::{Foreign, Ownership};
use crate::subscribers::{self, Kept};
use crate::{Action, Applied, Live, Plan, additions, unstated};

/// How a mesh differs from what one owner declares.
#[derive(Debug, Serialize)]
pub struct Report {
    /// For `apply`: whether the changes were made. If any is refused, none is made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<bool>,
    /// The changes to streams, buckets and consumers.
    #[serde(flatten)]
    pub plan: Plan,
    owner: Option<String>,
    /// The assets of other owners, which do not count as drift.
    of_others: Vec<Foreign>,
    /// The subscribers that stay declared although the files lack them. They do not count as drift either.
    kept_subscribers: Vec<Kept>,
    declarations: Stored,
    /// The change's effect on the mesh's subscribers, if that was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    gate: Option<Answer>,
}

/// A request to deploy an owner's declarations.
pub(crate) struct Request<'a> {
    pub(crate) submission: &'a Submission,
    pub(crate) take_over: bool,
    pub(crate) gate: Gate<'a>,
}

/// Whether a deployment is checked for harm to subscribers.
pub(crate) enum Gate<'a> {
    Enforced {
        overrides: &'a [String],
        takes_rollback: bool,
    },
    /// For a private mesh, which keeps no history either.
    Off,
}

/// The record that a deployment stores, with its contracts.
struct Entry {
    record: Record,
    packed: Option<Packed>,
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
    let mut declaration = ownership.declaration(&live)?;
    unstated::fill_in(&mut declaration, &live, installed);
    let dated = additions::dated(broker, &declaration, &live, installed).await?;
    let mut plan = crate::plan(broker, &dated).await?;
    let of_others = ownership.review(&mut plan, &live);
    let declarations = Stored::of(submission, installed)?;
    let owner = submission.owner.clone();
    let kept_subscribers = subscribers::kept(&declaration, &live);
    let report = Report { applied: None, plan, owner, of_others, kept_subscribers, declarations, gate: None };
    Ok((report, Planned { declaration, dated, live }))
}

/// Applies and stores what an owner declares in a private mesh, whatever that does to subscribers. It takes over other owners'
/// assets, because the mesh's data may have been saved under another project's name.
pub async fn install(broker: &Broker, submission: &Submission) -> anyhow::Result<Report> {
    Request { submission, take_over: true, gate: Gate::Off }.apply(broker).await
}

impl Request<'_> {
    /// Says whether the declarations can be deployed, and changes nothing.
    pub(crate) async fn plan(&self, broker: &Broker) -> anyhow::Result<Report> {
        let snapshot = store::snapshot(broker).await?;
        let (mut report, ..) = self.review(broker, &snapshot).await?;
        self.ownership(&snapshot).leave_to_releases(&mut report.plan);
        Ok(report)
    }

    /// Applies and stores the declarations, or does nothing when a part of them is refused.
    pub(crate) async fn apply(&self, broker: &Broker) -> anyhow::Result<Report> {
        loop {
            if let Some(report) = self.try_apply(broker, &store::snapshot(broker).await?).await? {
                return Ok(report);
            }
            say("somebody has deployed in the meantime: checking again");
        }
    }

    fn ownership<'a>(&'a self, snapshot: &'a Snapshot) -> Ownership<'a> {
        Ownership { submission: self.submission, installed: &snapshot.installed, take_over: self.take_over }
    }

    async fn review(&self, broker: &Broker, snapshot: &Snapshot) -> anyhow::Result<(Report, Planned, Option<Entry>)> {
        let ownership = self.ownership(snapshot);
        let contracts = &self.submission.contracts;
        let (mut report, planned) = plan_for_owner(broker, &ownership).await?;
        if matches!(self.gate, Gate::Enforced { .. }) {
            let declared = &self.submission.declaration;
            unstated::refuse_old_events(broker, &mut report.plan, declared, &planned.live, &snapshot.installed).await?;
        }
        let Some(owner) = self.submission.owner.clone() else { return Ok((report, planned, None)) };
        let before = snapshot.installed.record(&owner);
        let packed = Packed::new(contracts)?;
        // Folders outside a project carry no contracts, so keep the installed ones.
        let kept = before.filter(|_| contracts.is_empty()).and_then(|before| before.contracts.clone());
        let mut record = Record {
            owner,
            nats: planned.declaration.clone(),
            owns: ownership.claims(&report.plan, &planned.live),
            contracts: packed.as_ref().map(Packed::parts).or(kept),
            history: History::default(),
        };
        if let Gate::Enforced { overrides, takes_rollback } = self.gate {
            let deployment = Deployment { record: &record, contracts, overrides, takes_rollback };
            let answer = gate::check(broker, deployment, snapshot, &planned.live).await?;
            record.succeed(before, answer.overrides(snapshot.at), snapshot.at);
            report.gate = Some(answer);
        }
        Ok((report, planned, Some(Entry { record, packed })))
    }

    /// Returns `None` if the snapshot has become stale.
    ///
    /// The record is stored before the assets change, so that a deployment which loses a race has changed nothing. Only a new
    /// mesh gets its assets first, because `pod wait` takes the first record as the sign that they exist.
    async fn try_apply(&self, broker: &Broker, snapshot: &Snapshot) -> anyhow::Result<Option<Report>> {
        let (mut report, planned, entry) = self.review(broker, snapshot).await?;
        if report.is_refused() {
            return Ok(Some(Report { applied: Some(false), ..report }));
        }
        let assets_first = planned.live.stream.is_none() || entry.is_none();
        if assets_first && !report.apply_assets(broker, &planned).await? {
            return Ok(Some(report));
        }
        let Some(Entry { record, packed }) = entry else { return Ok(Some(report)) };
        store::prepare(broker, planned.replicas()).await?;
        if !store::write(broker, &record, packed.as_ref(), &snapshot.installed).await? {
            return Ok(None);
        }
        if !assets_first {
            let applied = report.apply_assets(broker, &planned).await;
            if !matches!(applied, Ok(true)) {
                if let Err(error) = withdraw(broker, &record, &snapshot.installed).await {
                    say(format_args!("warning: the new declarations stay stored until the next `apply`: {error:#}"));
                }
                return applied.map(|_| Some(report));
            }
        }
        let before = snapshot.installed.record(&record.owner);
        store::remove_unused(broker, before, &record).await?;
        if before != Some(&record) {
            report.declarations = Stored::Installed;
        }
        Ok(Some(report))
    }
}

/// Takes back the record of a deployment whose assets the server has rejected. A new owner is left with nothing.
async fn withdraw(broker: &Broker, record: &Record, before: &Installed) -> anyhow::Result<()> {
    let restored = match before.record(&record.owner) {
        Some(previous) => before.without_lost_claims(previous.clone()),
        None => Record { owns: BTreeSet::new(), contracts: None, history: History::default(), ..record.clone() },
    };
    loop {
        let installed = store::snapshot(broker).await?.installed;
        if installed.record(&record.owner) != Some(record) {
            return Ok(());
        }
        if store::write(broker, &restored, None, &installed).await? {
            return store::remove_unused(broker, Some(record), &restored).await;
        }
    }
}

impl Planned {
    /// The number of replicas that the stream of events will have.
    fn replicas(&self) -> u64 {
        let configs = self.live.stream.iter().chain([&self.declaration.stream]);
        configs.filter_map(|config| config.get("num_replicas").and_then(Value::as_u64)).fold(1, u64::max)
    }
}

impl Report {
    /// Changes the streams, buckets and consumers. Returns false if the server has changed so that the plan is now refused.
    async fn apply_assets(&mut self, broker: &Broker, planned: &Planned) -> anyhow::Result<bool> {
        let Applied { applied, plan } = crate::apply(broker, &planned.dated).await?;
        self.applied = Some(applied);
        if !applied {
            self.plan = plan;
        }
        Ok(applied)
    }

    /// Whether `apply` refuses the declarations.
    pub fn is_refused(&self) -> bool {
        self.plan.refused().next().is_some() || self.gate.as_ref().is_some_and(Answer::refuses)
    }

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
        self.gate.iter().try_for_each(|answer| write!(f, "{answer}"))?;
        match (self.applied, self.plan.changes_anything() || self.declarations == Stored::Installed) {
            (None, _) => Ok(()),
            (Some(false), _) => writeln!(f, "nothing was changed, because part of the plan is refused"),
            (Some(true), false) => writeln!(f, "nothing to do"),
            (Some(true), true) => writeln!(f, "done"),
        }
    }
}
