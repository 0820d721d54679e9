//! Previews and applies operators' acts on flows, through the control endpoints of the services that own them.

mod choices;
mod selection;
mod wish;

use control::act::{APPLIES_AT_ONCE, Act, Action, Applied, Preview, TEXT_CHARS_MAX};
use control::holdup::{Holdups, HoldupsRequest};
use control::{Endpoint, Extension};
use envelope::json::Json;
use flows::{Outlook, Outlooks, acts};
use futures_util::{StreamExt, TryStreamExt, stream};
use jsonschema::Validator;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::previews::{Order, PREVIEWED};
use crate::state::Observer;
use crate::view::{ActConfirmation, ActOperation, ActOutcome, ActRequest, FlowAct};
use selection::Target;
use wish::Wish;

/// An act as the operator sees it, and its id and request unless it is refused.
type Planned = (FlowAct, Option<(Uuid, Act)>);

impl Observer {
    /// Asks the services what an act would do to each selected flow. Nothing changes yet.
    ///
    /// # Errors
    /// When the caller is not an operator, the request cannot be used, or a service does not answer.
    pub async fn preview_acts(&self, caller: &Caller, request: &ActRequest) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        let wish = Wish::read(request, &self.model().declarations.personal_fields)?;
        let targets = self.select(request.flow.as_deref(), request.filter.as_deref()).await?;
        wish.check(&targets)?;
        let contract = self.contract(&wish, &targets[0]).await?;
        let id = clock::draw_id();
        let model = self.model();
        let outlooks = Outlooks::new(&model.kinds);
        let plans: Vec<_> =
            targets.iter().map(|target| self.plan(id, &wish, contract.as_ref(), &outlooks, target)).collect();
        let planned: Vec<Vec<Planned>> = stream::iter(plans).buffered(APPLIES_AT_ONCE).try_collect().await?;
        let (acts, orders): (Vec<_>, Vec<_>) = planned.into_iter().flatten().unzip();
        let state = PREVIEWED.to_owned();
        let operation = ActOperation { id, action: request.action, state, who: None, reason: None, acts };
        self.previews.keep(operation.clone(), orders);
        Ok(operation)
    }

    /// Starts to apply the acts of a preview. A repeat sends only those whose outcome is unknown.
    ///
    /// # Errors
    /// When the caller is not an operator, gives no reason, or the preview has expired.
    pub fn apply_acts(&self, caller: &Caller, id: Uuid, request: &ActConfirmation) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        let reason = request.reason.trim();
        if reason.is_empty() || reason.chars().count() > TEXT_CHARS_MAX {
            let problem = format!("say why in at most {TEXT_CHARS_MAX} characters, for the record in the flow");
            return Err(Error::invalid("reason", problem));
        }
        if let Some(orders) = self.previews.begin(id, &caller.name, reason)? {
            tracing::info!(operation_id = %id, acts = orders.len(), who = caller.name, "started to apply acts");
            // In a task of its own, so that it goes on when the caller leaves.
            tokio::spawn(self.clone().apply_all(id, orders));
        }
        self.previews.get(id)
    }

    /// A preview, or the progress of its acts.
    ///
    /// # Errors
    /// When the caller is not an operator, or the preview has expired.
    pub fn act_operation(&self, caller: &Caller, id: Uuid) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        self.previews.get(id)
    }

    /// The contract of the event to publish. A Rust service checks a body by its type, which knows no ranges or patterns.
    async fn contract(&self, wish: &Wish, target: &Target) -> Result<Option<Validator>, Error> {
        let Some(event) = wish.published_event() else { return Ok(None) };
        let offered = self.choices_of(&wish.service, target).await?.offered;
        let not_offered = || Error::invalid("event", format!("{} does not offer {event:?}", wish.service));
        let offer = offered.iter().find(|offer| offer.event == event).ok_or_else(not_offered)?;
        Ok(jsonschema::options().should_validate_formats(true).build(&offer.schema).ok())
    }

    /// The acts that a wish means for one flow.
    async fn plan(
        &self,
        operation_id: Uuid,
        wish: &Wish,
        contract: Option<&Validator>,
        outlooks: &Outlooks<'_>,
        target: &Target,
    ) -> Result<Vec<Planned>, Error> {
        let timers = if wish.needs_timers() { self.choices_of(&wish.service, target).await?.scheduled } else { vec![] };
        let actions = match wish.actions(target, timers) {
            Ok(actions) => actions,
            Err(why) => return Ok(vec![(refused(target, &wish.service, &target.name(), why), None)]),
        };
        let mut planned = Vec::new();
        for (key, action) in actions {
            let mut act = Act::new(target.flow_id, &target.with_context, action);
            let preview: Preview = match self.ask(&wish.service, Extension::ActPreview.name(), &json!(act)).await {
                Ok(preview) => preview,
                Err(Error::Refused(why) | Error::NotFound(why)) => {
                    planned.push((refused(target, &wish.service, &key, why), None));
                    continue;
                }
                Err(error) => return Err(error),
            };
            if let Some(why) = contract.and_then(|contract| violation(contract, &preview)) {
                planned.push((refused(target, &wish.service, &key, why), None));
                continue;
            }
            if let (Action::Correct { revision, .. }, Some(state)) = (&mut act.action, &preview.state) {
                revision.get_or_insert_with(|| state.revision.clone());
            }
            let act_id = acts::id(operation_id, target.flow_id, &wish.purpose, &key);
            let ask = |service, request| self.holdups(service, request);
            let outlook = outlooks.of(&act.action, &preview, target.events_about(&key), ask).await;
            planned.push((accepted(&act, &wish.service, key, &preview, outlook), Some((act_id, act))));
        }
        Ok(planned)
    }

    async fn holdups(&self, service: String, request: HoldupsRequest) -> Option<Holdups> {
        let request = json!(request);
        let reply = self.ask(&service, Endpoint::Explain.name(), &request);
        tokio::time::timeout(Outlooks::TIMEOUT, reply).await.ok()?.ok()
    }

    async fn apply_all(self, id: Uuid, orders: Vec<Order>) {
        let applies: Vec<_> = orders.into_iter().map(|order| self.apply_one(id, order)).collect();
        stream::iter(applies).buffer_unordered(APPLIES_AT_ONCE).collect::<()>().await;
        self.previews.finish(id);
    }

    async fn apply_one(&self, id: Uuid, order: Order) {
        let reply = self.ask::<Applied>(&order.service, Extension::ActApply.name(), &json!(order.request)).await;
        let (outcome, detail) = match reply {
            Ok(applied) if applied.is_in_stream => (ActOutcome::Applied, None),
            Ok(_) => {
                let detail = "it is committed, but its record is not in the stream yet, so a failover could lose it";
                (ActOutcome::Unknown, Some(detail.to_owned()))
            }
            Err(Error::Refused(why) | Error::NotFound(why)) => (ActOutcome::Refused, Some(why)),
            Err(error) => (ActOutcome::Unknown, Some(error.to_string())),
        };
        self.previews.settle(id, order.place, outcome, detail);
    }
}

fn violation(contract: &Validator, preview: &Preview) -> Option<String> {
    let body: Value = serde_json::from_str(&preview.events.last()?.body).ok()?;
    let error = contract.validate(&body).err()?;
    Some(format!("its contract refuses the body{}: {error}", error.instance_path()))
}

fn accepted(act: &Act, service: &str, key: String, preview: &Preview, outlook: Outlook) -> FlowAct {
    let state = preview.state.as_ref();
    let after = state.map(|state| &state.after).or(preview.events.last().map(|event| &event.body));
    FlowAct {
        flow_id: act.flow_id,
        key,
        service: service.to_owned(),
        what: Some(acts::wish(&act.action, preview)),
        remarks: [acts::remarks(preview), outlook.remarks].concat(),
        waits: outlook.waits,
        before: state.map(|state| indented(&state.before)),
        after: after.map(|json| indented(json)),
        outcome: ActOutcome::WouldApply,
        detail: None,
    }
}

fn refused(target: &Target, service: &str, key: &str, why: String) -> FlowAct {
    FlowAct {
        flow_id: target.flow_id,
        key: key.to_owned(),
        service: service.to_owned(),
        what: None,
        remarks: Vec::new(),
        waits: Vec::new(),
        before: None,
        after: None,
        outcome: ActOutcome::Refused,
        detail: Some(why),
    }
}

fn indented(json: &str) -> String {
    Json::parse(json.as_bytes()).map_or_else(|_| json.to_owned(), |value| format!("{value:#}"))
}
