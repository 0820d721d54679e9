//! Writes down an interleaving of two flows: as one timeline, and as a capture that a replay follows.

use capture::Flow;
use capture::state::Sections;

use super::Scene;
use super::play::Play;
use super::stage::Stage;
use crate::interleaving::Interleaving;
use crate::report::contest::{Anomaly, Competitor, Found, SidedLine};

pub(super) fn written_down(play: &Play<'_>) -> Interleaving {
    let mut interleaving = Interleaving::new(&play.players[0].flow.flow);
    for step in &play.moves {
        interleaving.add_taken(
            &step.turn.task,
            &step.ran.events.published,
            step.ran.delivery.as_ref(),
            step.ran.error.is_some(),
        );
    }
    for task in play.agenda.iter().map(|turn| &turn.task).filter(|task| task.is_delivery) {
        interleaving.withhold(&task.service, &task.name, &task.events[0]);
    }
    interleaving
}

pub(super) async fn describe(
    stage: &mut Stage<'_>,
    scene: &Scene,
    play: &Play<'_>,
    found: Found,
) -> anyhow::Result<Anomaly> {
    let interleaving = written_down(play);
    let capture = interleaving.to_capture(&states(stage, scene, play).await?)?;
    let flows = std::array::from_fn(|side| Competitor {
        flow_id: play.players[side].flow.flow.id,
        is_copy: play.players[side].is_copy,
        key: play.events_of(side).next().map(|event| event.metadata().key.clone()).unwrap_or_default(),
    });
    let lines = play.moves.iter().zip(interleaving.timeline);
    let timeline = lines.map(|(step, line)| SidedLine { flow: step.turn.side, line }).collect();
    Ok(Anomaly { found, flows, after_copies: scene.further_copies, lowered: scene.lowered.clone(), timeline, capture })
}

/// A flow without events, whose states are the rows of the scene and the requests and sagas of both flows.
async fn states(stage: &mut Stage<'_>, scene: &Scene, play: &Play<'_>) -> anyhow::Result<Flow> {
    let mut flow = Flow::default();
    for (service, snapshot) in &scene.databases {
        let mut sections = Sections::default();
        sections.start = stage.runner.database(service)?.export(snapshot).await?;
        let tasks = play.moves.iter().map(|step| &step.turn.task).filter(|task| task.service == *service);
        sections.requests.extend(tasks.filter_map(|task| task.record.clone()));
        for player in &play.players {
            sections.sagas.extend(Sections::of(player.renaming.state(service)).sagas);
        }
        flow.states.extend(sections.into_state().map(|state| (service.clone(), state)));
    }
    Ok(flow)
}
