//! The open parts, the dead letters and the blocked deliveries of one flow.

use std::collections::HashMap;
use std::time::Duration;

use flows::{Diagnosis, Expected, Parts, Timeline};
use futures_util::future::join_all;

use super::mask::Mask;
use crate::state::{Model, Observer};
use crate::store::Moved;
use crate::view::{BlockedDelivery, Blocker, ExpectedStep, FailedDelivery, OpenPart, StepParts, Tally};

impl Observer {
    /// A flow's dead letters, unmasked, and the consumers of its events that did not list theirs.
    pub(super) async fn failed(
        &self,
        timeline: &Timeline,
        model: &Model,
        timeout: Duration,
    ) -> sqlx::Result<(Vec<FailedDelivery>, Vec<String>)> {
        let header_flows = self.store.header_flows(timeline.flow_id).await?;
        let mut asked = Vec::new();
        for entry in &model.declarations.services {
            if entry.reactions.iter().any(|reaction| timeline.has(&reaction.on)) {
                asked.extend(header_flows.iter().map(|flow| async move {
                    (&entry.service, self.dead_letters_of(&entry.service, Some(*flow), timeout).await)
                }));
            }
        }
        let mut failed = Vec::new();
        let mut uncounted = Vec::new();
        for (service, (mut letters, is_complete)) in join_all(asked).await {
            if !is_complete {
                uncounted.push(service.clone());
            }
            let moved = self.store.moved(&Vec::from_iter(letters.iter().map(|letter| letter.event_id))).await?;
            letters.retain(|letter| moved.flow_of(letter.event_id, letter.flow_id) == Some(timeline.flow_id));
            failed.extend(letters.into_iter().map(|letter| FailedDelivery {
                service: service.clone(),
                id: letter.id,
                subscriber: letter.subscriber,
                event_type: letter.event_type,
                key: letter.key,
                error: letter.detail,
            }));
        }
        uncounted.dedup();
        Ok((failed, uncounted))
    }
}

pub(super) fn masked(failed: FailedDelivery, mask: &Mask) -> FailedDelivery {
    FailedDelivery { key: mask.text(&failed.key), error: mask.text(&failed.error), ..failed }
}

pub(super) fn blocked_delivery(delivery: flows::BlockedDelivery, moved: &Moved) -> BlockedDelivery {
    let flows::BlockedDelivery { service, blocked, .. } = delivery;
    let flows::Blocker { id, subscriber, event_id, event_type, flow_id, why } = blocked.blocker;
    let flow_id = moved.flow_of(event_id, flow_id);
    let blocker = Blocker { id, subscriber, event_id, event_type, flow_id, why };
    BlockedDelivery { service, subscriber: blocked.subscriber, event_id: blocked.event_id, blocker }
}

pub(super) fn expected_step(step: &Expected) -> ExpectedStep {
    ExpectedStep {
        service: step.owner.clone(),
        expect: step.expect.clone(),
        because_of: step.because_of.clone(),
        due_in_ms: step.due_in_ms,
    }
}

pub(super) fn step_parts(parts: &Parts, found: &[Diagnosis], mask: &Mask) -> StepParts {
    let of_step = found.iter().enumerate().filter(|(_, it)| it.expect == parts.step.expect);
    let causes: HashMap<_, usize> =
        of_step.flat_map(|(at, it)| it.parts.iter().map(move |part| (part.event_id, at))).collect();
    let open_part = |part: &flows::OpenPart| OpenPart {
        name: mask.text(&part.name),
        key: mask.text(&part.key),
        event_id: part.event_id,
        due_in_ms: part.due_in_ms,
        why: causes.get(&part.event_id).copied(),
    };
    StepParts {
        step: expected_step(&parts.step),
        tally: Tally { answered: parts.tally.answered as u64, total: parts.tally.total as u64 },
        counted: parts.counted,
        open: parts.open.iter().map(open_part).collect(),
    }
}
