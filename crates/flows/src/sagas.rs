//! Decides which services to ask for a flow's saga states, and about what.

use std::collections::BTreeSet;

use protocol::explain::{ASKED_MAX, ExplainRequest};
use protocol::saga::SagasRequest;
use sagamesh_contracts::catalogue::ServiceEntry;

use crate::timeline::TimelineEvent;

/// The question for one service, about the latest of these events that it consumes. `None` if it consumes none.
pub fn saga_question(events: &[TimelineEvent], service: &ServiceEntry) -> Option<SagasRequest> {
    let is_consumed =
        |event: &&TimelineEvent| service.reactions.iter().any(|reaction| reaction.on == event.qualified_name());
    let consumed = events.iter().rev().filter(is_consumed).take(ASKED_MAX / 2);
    let (events, keys): (Vec<_>, BTreeSet<_>) = consumed.map(|event| (event.occurrence_id, event.key.clone())).unzip();
    (!events.is_empty()).then(|| SagasRequest { sagas_of: ExplainRequest { events, keys: keys.into_iter().collect() } })
}
