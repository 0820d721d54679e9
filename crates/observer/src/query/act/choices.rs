//! The acts that the services say are possible on a flow.

use std::collections::BTreeSet;
use std::time::Duration;

use envelope::ids;
use flows::operator::Target;
use futures_util::future::join_all;
use protocol::act::{Choices, ListRequest, Timer, revision};
use tokio::time::timeout;

use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::query::mask::Mask;
use crate::query::sagas::shown;
use crate::state::Observer;
use crate::view::{ActChoices, CorrectableSaga, OfferedEvent, ScheduledEvent, Time, Unavailable};

/// One frozen service must not hold up the choices of the others for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

impl Observer {
    /// The acts that are possible on a flow, or on those that match the query string of a list.
    ///
    /// # Errors
    /// When the caller is not an operator, or no flow is selected. A service that does not answer is named in the result.
    pub async fn act_choices(
        &self,
        caller: &Caller,
        flow: Option<&str>,
        filter: Option<&str>,
    ) -> Result<ActChoices, Error> {
        caller.require_operator()?;
        self.require_nats()?;
        let targets = self.select(flow, filter).await?;
        let newest = &targets[0];
        let model = self.model();
        let publishers = Vec::from_iter(model.declarations.services.iter().filter(|entry| !entry.events.is_empty()));
        let declared = publishers.iter().flat_map(|entry| &entry.events);
        let events: BTreeSet<String> = declared.map(|event| event.event_type.qualified_name()).collect();
        let mut choices = ActChoices {
            flows: targets.len(),
            key: newest.name.clone(),
            offered: Vec::new(),
            scheduled: Vec::new(),
            sagas: self.correctable(newest).await?,
            events: events.into_iter().collect(),
            unavailable: Vec::new(),
        };
        let services: Vec<String> = publishers.iter().map(|entry| entry.service.clone()).collect();
        let asked: Vec<_> = services.iter().map(|it| timeout(LIST_TIMEOUT, self.choices_of(it, newest))).collect();
        let replies = join_all(asked).await;
        for (service, reply) in services.into_iter().zip(replies) {
            match reply.unwrap_or_else(|_| Err(Error::Unavailable(format!("{service} does not answer")))) {
                Ok(own) => add(&mut choices, own),
                Err(error) => choices.unavailable.push(Unavailable { service, error: error.to_string() }),
            }
        }
        choices.scheduled.sort_by_key(|event| event.due_at);
        Ok(choices)
    }

    /// One service's choices for a flow. It knows a timer by the flow of its header, which linked flows may share.
    pub(super) async fn choices_of(&self, service: &str, target: &Target) -> Result<Choices, Error> {
        let mut all = Choices::default();
        for header_flow in self.store.header_flows(target.flow_id).await? {
            let listed = self.ask(service, &ListRequest { flow_id: header_flow }).await?;
            let mut flows = Vec::from_iter(listed.scheduled.iter().map(|timer| ids::flow(&timer.key)));
            flows.push(header_flow);
            let links = self.store.starters(&flows).await?;
            let is_own = |timer: &Timer| {
                let placed = links.flow_of(header_flow, &timer.key, None);
                let is_of_part = placed == header_flow && !ids::is_flow_of(header_flow, &timer.key);
                placed == target.flow_id || is_of_part && target.has_event_about(&timer.key)
            };
            all.scheduled.extend(listed.scheduled.into_iter().filter(is_own));
            all.offered = listed.offered;
        }
        Ok(all)
    }

    async fn correctable(&self, target: &Target) -> Result<Vec<CorrectableSaga>, Error> {
        let model = self.model();
        let Some(flow) = self.store.derived(&[target.flow_id], &model.kinds, clock::now()).await?.pop() else {
            return Ok(Vec::new());
        };
        let mut sagas = Vec::new();
        for (service, state) in self.saga_states(&flow.timeline.events, &model, LIST_TIMEOUT).await {
            let revision = revision(state.version, &state.state);
            sagas.push(CorrectableSaga { saga: shown(service, state, &Mask::default()), revision });
        }
        Ok(sagas)
    }
}

fn add(all: &mut ActChoices, own: Choices) {
    for offered in own.offered {
        all.offered.push(OfferedEvent { event: offered.event, key_field: offered.key_field, schema: offered.schema });
    }
    for Timer { event_id, event, key, due_at } in own.scheduled {
        all.scheduled.push(ScheduledEvent { event_id, event, key, due_at: Time(due_at) });
    }
}
