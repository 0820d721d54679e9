//! Runs a list of one library subscriber's first deliveries. A verdict of `None` leaves a delivery to be posted alone.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::FutureExt;

use super::lookup::{self, Answer, State};
use super::ticket::{self, Purpose};
use super::wake_relay;
use crate::base::{failpoints, patience};
use crate::delivery::registry::{AskedList, LibrarySteps, RemoteClaim, Runs};
use crate::delivery::{BatchError, Execution, Outage, Unit, Verdict};
use crate::handler::tx::Writes;
use crate::handler::tx::limits::SHARED_MAX;
use crate::sidecar::handler::library::{self, EVENTS, Endpoint};
use crate::store::postgres::batch;
use crate::store::postgres::batch::parts::{Handler, Part};
use crate::store::postgres::{SqlInbox, calls};

type Verdicts = Vec<Option<Verdict>>;

/// A delivery in a list that the program claims.
struct Claim {
    /// Its index among the units.
    unit: usize,
    remote: Arc<dyn RemoteClaim>,
    cloud_event: String,
}

pub(crate) async fn run(inbox: &SqlInbox, units: Vec<Unit>) -> Result<Verdicts, BatchError> {
    let Some(subscriber) = units.first().map(|unit| Arc::clone(&unit.subscriber)) else { return Ok(Vec::new()) };
    if let Some(endpoint) = subscriber.library_claims() {
        return claimed_by_program(inbox, &units, endpoint).await.map_err(|Outage(why)| BatchError::Outage(why));
    }
    match subscriber.library().and_then(|it| it.steps.clone()) {
        Some(steps) => committed_here(inbox, units, steps).await,
        None => Ok(vec![None; units.len()]),
    }
}

/// As for a single delivery, the inbox decides and not the answer.
async fn claimed_by_program(inbox: &SqlInbox, units: &[Unit], endpoint: &Endpoint) -> Result<Verdicts, Outage> {
    let deliveries = Vec::from_iter(units.iter().map(|unit| (&*unit.incoming, unit.subscriber.name())));
    let key = |unit: usize| calls::key(inbox, deliveries[unit].0.id(), deliveries[unit].1);
    let before = lookup::find_all(inbox, &deliveries).await?;
    let mut listed = claims(inbox, units, &before);
    listed.retain(|claim| !endpoint.is_suspect(key(claim.unit)));
    let mut verdicts = vec![None; units.len()];
    if listed.len() < 2 {
        return Ok(verdicts);
    }
    let keys = Vec::from_iter(listed.iter().map(|claim| key(claim.unit)));
    let events = Vec::from_iter(listed.iter_mut().map(|claim| std::mem::take(&mut claim.cloud_event)));
    let answer = endpoint.post_list(EVENTS, &keys, &events).await;
    if let Some(reason) = answer.as_ref().ok().and_then(library::Answer::runs_alone) {
        inbox.context.runs_alone.record(units[0].subscriber.name(), &reason);
    }
    for (index, failure) in answer.iter().flat_map(|answer| answer.failures(&*endpoint.program)) {
        if let Some(Unit { subscriber, incoming, .. }) = listed.get(index).map(|claim| &units[claim.unit]) {
            incoming.batch_failures.insert(subscriber.name(), failure);
        }
    }
    match answer.and_then(library::Answer::handler_times) {
        Ok(times) => {
            listed.iter().zip(times).for_each(|(claim, time)| units[claim.unit].incoming.handler_time.add(time));
        }
        Err(_) => {
            tracing::debug!(count = listed.len(), "a list has failed; its deliveries are posted alone");
        }
    }
    wake_relay(inbox, &*listed[0].remote);
    failpoints::hit("consume.before_commit");
    let after = lookup::find_all(inbox, &deliveries).await?;
    for Claim { unit, .. } in listed {
        verdicts[unit] = (after[unit].state == State::Settled).then_some(Verdict::Handled);
    }
    Ok(verdicts)
}

/// The open deliveries that can be read. Of the steps that concern one saga's state, only the first is among them.
fn claims(inbox: &SqlInbox, units: &[Unit], found: &[Answer]) -> Vec<Claim> {
    let purpose = Purpose::Batch(u64::try_from(patience::limit(SHARED_MAX).as_millis()).unwrap_or(u64::MAX));
    let mut saga_keys = HashSet::new();
    let claim = |(index, (unit, found)): (usize, (&Unit, &Answer))| {
        let _in_its_trace = unit.span.enter();
        let mut prepared = Arc::clone(&unit.subscriber).prepare(&unit.incoming, 1).ok()?;
        let Runs::InProgram(remote) = prepared.runs() else { return None };
        let step = remote.step().ok()?;
        if found.state != State::Open || step.is_some_and(|step| !saga_keys.insert(step.key.to_ascii_lowercase())) {
            return None;
        }
        let name = unit.subscriber.name();
        let incoming = Arc::clone(&unit.incoming);
        let execution = Execution { name, incoming, attempt: 1, letter: None };
        let ticket = ticket::encode(inbox, &execution, &*remote, &found.server, Some(&purpose)).ok()?;
        Some(Claim { unit: index, cloud_event: remote.cloud_event(&ticket).ok()?, remote })
    };
    units.iter().zip(found).enumerate().filter_map(claim).collect()
}

/// Asks pure steps, and then commits their answers as a batch of the runtime's own.
async fn committed_here(
    inbox: &SqlInbox,
    units: Vec<Unit>,
    steps: Arc<dyn LibrarySteps>,
) -> Result<Verdicts, BatchError> {
    let deliveries = Vec::from_iter(units.iter().map(|unit| (&*unit.incoming, &unit.span)));
    let asked = inbox.ask(Arc::clone(&steps).ask_all(&deliveries, &inbox.pool, &inbox.context).map(Ok)).await;
    let asked = asked.map_err(|Outage(why)| BatchError::Outage(why))?;
    let AskedList { places, asked, turns: _turns } =
        // The error may quote values, and is logged when its step runs alone.
        asked.map_err(|_| BatchError::Failed("a step failed".to_owned()))?;
    let listed = Vec::from_iter(places.iter().map(|&place| units[place].clone()));
    let one_part = |claimed: &[bool]| {
        let (units, asked) = asked.into_iter().enumerate().filter(|(index, _)| claimed[*index]).unzip();
        vec![Part { units, handler: Handler::Many(steps.prepare_commit(asked)) }]
    };
    let committed = inbox.context.links.bound(batch::attempt(inbox, &listed, Writes::AtOnce, one_part)).await?;
    let mut verdicts = vec![None; units.len()];
    places.into_iter().zip(committed).for_each(|(place, verdict)| verdicts[place] = verdict);
    Ok(verdicts)
}
