//! `flows stuck`: groups the stuck flows by cause.

use std::collections::BTreeMap;
use std::fmt;

use clap::Args;
use contracts::catalogue::ServiceEntry;
use envelope::Timestamp;
use flows::{Cause, Evidence, FlowState, Timeline, Why, cause, display_name};
use serde::Serialize;
use uuid::Uuid;

use super::evidence;
use super::scan::{self, Scanned, Since};
use super::stopped::{self, Stopped};
use super::uncovered::{self, NAMED, Uncovered, is_uncovered, some_of};
use crate::base::clock;
use crate::base::outcome::Outcome;
use crate::base::output::Format;
use crate::base::output::duration;
use crate::client::broker::Broker;
use crate::declarations::Declarations;

/// The arguments of `flows stuck`.
#[derive(Debug, Clone, Args)]
pub struct Stuck {
    /// Only flows that started since then: 15m, 2h, 7d, or an instant like 2026-01-31T09:30:00Z
    #[arg(long, value_name = "TIME", default_value = "24h")]
    pub(super) since: Since,
    /// Only this service's outstanding steps
    #[arg(long)]
    pub(super) service: Option<String>,
    /// Include open flows that are on time
    #[arg(long)]
    pub(super) open: bool,
}

/// The output of `flows stuck`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The start of the time window. Flows that began earlier were not checked.
    since: Timestamp,
    /// The number of earlier flows that have an event in the window.
    begun_earlier: usize,
    as_of: u64,
    /// The number of stuck flows.
    flows: usize,
    groups: Vec<Group>,
    /// Flows whose state is unknown, grouped by the missing declaration.
    uncovered: Vec<Uncovered>,
    stopped: Vec<Stopped>,
}

/// Flows that are stuck for the same cause.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Group {
    pub(super) service: String,
    pub(super) expect: Vec<String>,
    /// The cause, as found for the oldest flow.
    #[serde(flatten)]
    pub(super) cause: Cause,
    pub(super) count: usize,
    pub(super) oldest: Timestamp,
    pub(super) newest: Timestamp,
    /// The ids of the oldest hundred flows.
    pub(super) flow_ids: Vec<Uuid>,
    /// The keys that started those flows.
    keys: Vec<String>,
    #[serde(skip)]
    age_ms: i64,
}

impl Stuck {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let (now, services) = (clock::now(), &declarations.catalogue.services);
        let mut scanned = scan::of_kinds(broker, &declarations.kinds(), self.since.before(now), now).await?;
        scanned.flows.retain(|flow| flow.state.is_open() || is_uncovered(flow));
        super::sleeping::remove(broker, &mut scanned.flows, services, now).await;
        let (by_service, mut stopped) =
            tokio::try_join!(evidence::gather(broker, &scanned.flows, services), stopped::find(broker))?;
        stopped.retain(|stopped| self.service.as_ref().is_none_or(|service| stopped.service == *service));
        let report = Report { stopped, ..self.report(scanned, services, &by_service, now) };
        format.print(&report)?;
        Ok(Outcome::from_answer(report.is_fine()))
    }

    /// Whether an uncovered flow matches `--service`. Its outstanding steps are unknown, so any service that publishes or
    /// consumes one of its events matches.
    fn concerns(&self, flow: &Timeline, services: &[ServiceEntry]) -> bool {
        let Some(service) = &self.service else { return true };
        let mut reactions =
            services.iter().filter(|entry| entry.service == *service).flat_map(|entry| &entry.reactions);
        flow.facts.iter().any(|event| event.service == *service) || reactions.any(|reaction| flow.has(&reaction.on))
    }

    /// Builds the report of what blocks the open flows.
    pub(super) fn report(
        &self,
        open: Scanned,
        services: &[ServiceEntry],
        by_service: &BTreeMap<String, Evidence>,
        now: Timestamp,
    ) -> Report {
        let Scanned { mut flows, as_of, begun_earlier } = open;
        flows.sort_by_key(|flow| flow.started_at.unix_millis());
        let uncovered =
            uncovered::groups(flows.iter().filter(|flow| is_uncovered(flow) && self.concerns(flow, services)));
        let mut explained: Vec<(Timeline, Vec<Why>)> = Vec::new();
        let no_evidence = Evidence::default();
        for flow in flows {
            let mut whys = cause::explain(&flow, services, |service| by_service.get(service).unwrap_or(&no_evidence));
            whys.retain(|why| self.service.as_ref().is_none_or(|service| why.service == *service));
            let overdue = matches!(flow.state, FlowState::Late | FlowState::Stuck);
            // A dead letter or a stopped service can block a flow before any step is late.
            let is_blocked = whys.iter().any(|why| why.cause.needs_a_person() || why.cause == Cause::SubscriberDown);
            if !whys.is_empty() && (self.open || overdue || is_blocked) {
                explained.push((flow, whys));
            }
        }
        let flows = explained.len();
        let groups = groups(explained, now);
        Report { since: self.since.before(now), begun_earlier, as_of, flows, groups, uncovered, stopped: Vec::new() }
    }
}

impl Report {
    fn is_fine(&self) -> bool {
        self.groups.is_empty() && self.uncovered.is_empty() && self.stopped.is_empty()
    }
}

/// Groups the flows by cause, largest group first. The flows must be sorted oldest first.
fn groups(explained: Vec<(Timeline, Vec<Why>)>, now: Timestamp) -> Vec<Group> {
    let mut groups: BTreeMap<(String, String), Group> = BTreeMap::new();
    for (flow, whys) in explained {
        for why in whys {
            let signature = (why.service.clone(), signature(&why));
            let group = groups.entry(signature).or_insert_with(|| Group {
                service: why.service.clone(),
                expect: why.expect.clone(),
                cause: why.cause.clone(),
                count: 0,
                oldest: flow.started_at,
                newest: flow.started_at,
                flow_ids: Vec::new(),
                keys: Vec::new(),
                age_ms: now.unix_millis() - flow.started_at.unix_millis(),
            });
            group.count += 1;
            group.newest = flow.started_at;
            if group.flow_ids.len() < NAMED {
                group.flow_ids.push(flow.flow_id);
                group.keys.push(flow.name());
            }
        }
    }
    let mut groups: Vec<Group> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.count));
    groups
}

/// The grouping key of a cause: the subscriber, and the error without its numbers and ids.
fn signature(why: &Why) -> String {
    let (who, what) = match &why.cause {
        Cause::NotPublished { given_up, error, .. } => (given_up.to_string(), error.clone()),
        Cause::NotReached { subscriber, .. } => (subscriber.clone(), None),
        Cause::SubscriberDown => (String::new(), None),
        Cause::Retrying { subscriber, error, .. } => (subscriber.clone(), Some(error.clone())),
        Cause::ParkedBehind { subscriber, .. } => (subscriber.clone(), None),
        Cause::DeadLetter { subscriber, reason, error, .. } => (subscriber.clone(), Some(format!("{reason} {error}"))),
        Cause::NothingEmitted { subscriber, reason } => (subscriber.clone(), reason.clone()),
        Cause::NoSubscriber { actions } => (actions.join(","), None),
        Cause::Unknown { missing } => (String::new(), Some(missing.clone())),
    };
    format!("{} {who} {} {}", why.cause.code(), why.expect.join(","), flows::signature(&what.unwrap_or_default()))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (since, uncovered) = (self.since, self.uncovered.iter().map(|group| group.count).sum::<usize>());
        if self.is_fine() {
            writeln!(f, "every flow that began since {since} is on time")?;
        }
        if self.flows > 0 {
            writeln!(f, "{} flows that began since {since} are held up", self.flows)?;
        }
        if uncovered > 0 {
            writeln!(f, "{uncovered} flows since {since} are covered by no declaration, and may be stuck")?;
        }
        self.stopped.iter().try_for_each(|stopped| writeln!(f, "{stopped}"))?;
        if self.begun_earlier > 0 {
            writeln!(f, "{} flows that began earlier were not checked: use an earlier --since", self.begun_earlier)?;
        }
        self.groups.iter().try_for_each(|group| write!(f, "\n{group}"))?;
        self.uncovered.iter().try_for_each(|group| write!(f, "\n{group}"))
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owed: Vec<String> = self.expect.iter().map(|event| display_name(event)).collect();
        writeln!(
            f,
            "{} x {} of {}, the oldest since {}",
            self.count,
            owed.join(" or "),
            self.service,
            duration(self.age_ms)
        )?;
        writeln!(f, "  {}", self.cause)?;
        some_of(f, &self.keys, self.count)
    }
}
