//! Lists, previews and applies an operator's acts. A preview runs the act's own transaction, and rolls it back.

mod effect;

use std::time::Duration;

use envelope::headers::CE_CONTEXT_PREFIX;
use protocol::act::{
    Act, Action, Applied, ApplyRequest, Choices, EMITTER, ListRequest, Offered, Preview, Record, TEXT_CHARS_MAX,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::request::Refused;
use crate::base::patience;
use crate::handler::act::ActRules;
use crate::handler::mesh::Mesh;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::tx::Tx;
use crate::handler::tx::acting::record_key;
use crate::outbox::schedule::timers;
use effect::Effect;

/// How long a reply waits for the relay, well within the timeout of a request.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// A service with a database, as acts need it.
pub(super) struct Acts<'a> {
    pub(super) mesh: &'a Mesh,
    pub(super) rules: &'a ActRules,
    pub(super) sagas: &'a [SagaOutline],
}

/// The traces of an act in the database.
struct Traces {
    is_claimed: bool,
    is_lost: bool,
    /// The record, while the relay has not published it.
    unpublished: Option<Vec<u8>>,
    /// The record, until it expires.
    published: Option<Vec<u8>>,
}

impl Acts<'_> {
    pub(super) async fn list(&self, ListRequest { flow_id }: ListRequest) -> Result<Choices, Refused> {
        let mut choices = Choices::default();
        for offer in &self.rules.offers {
            let mut offered = Offered::default();
            offered.event = offer.event_type().qualified_name();
            offered.key_field = offer.key_field().to_owned();
            offered.schema = offer.schema().clone();
            choices.offered.push(offered);
        }
        choices.scheduled = timers::of_flow(self.mesh.pool(), flow_id).await?;
        Ok(choices)
    }

    pub(super) async fn preview(&self, act: Act) -> Result<Preview, Refused> {
        let effect = Effect::prepare(self.mesh.pool(), self.rules, self.sagas, &act.action).await?;
        let act_id = self.mesh.context().clock.draw_id();
        let request = ApplyRequest { act_id, who: String::new(), because: String::new(), act };
        let mut tx = self.mesh.begin_upkeep(EMITTER, act_id).await?;
        let preview = self.run(&mut tx, &request, effect).await;
        tx.rollback().await?;
        preview
    }

    pub(super) async fn apply(&self, request: ApplyRequest) -> Result<Applied, Refused> {
        validate(&request)?;
        let committed = self.commit(&request).await;
        let mut traces = self.traces(request.act_id).await?;
        let mut applied = Applied::default();
        // A repeated request may fail in any way, because the first one has changed what it finds.
        applied.is_repeat = match committed {
            Ok(is_new) => !is_new,
            Err(_) if traces.is_claimed => true,
            Err(refused) => return Err(refused),
        };
        if applied.is_repeat {
            traces.check_repeat(&request)?;
        } else {
            tracing::info!(act = %request.act_id, flow = %request.act.flow_id, "an operator has acted on a flow");
        }
        let until = Instant::now() + patience::limit(PUBLISHED_WITHIN);
        while traces.unpublished.is_some() && Instant::now() < until && !self.mesh.lifecycle().soft().is_cancelled() {
            sleep(POLL).await;
            traces = self.traces(request.act_id).await?;
        }
        if !traces.is_claimed {
            return Err(Refused::Failed("the database has lost the act's commit: send it again".to_owned()));
        }
        applied.is_in_stream = traces.unpublished.is_none();
        Ok(applied)
    }

    /// Returns false if the act had been committed already.
    async fn commit(&self, request: &ApplyRequest) -> Result<bool, Refused> {
        let effect = Effect::prepare(self.mesh.pool(), self.rules, self.sagas, &request.act.action).await?;
        let mut tx = self.mesh.begin_upkeep(EMITTER, request.act_id).await?;
        let is_new = match tx.claim_act(request.act_id).await {
            Ok(true) => self.run(&mut tx, request, effect).await.map(|_| true),
            claimed => claimed.map_err(Refused::from),
        };
        if matches!(is_new, Ok(true)) {
            tx.commit().await?;
        } else {
            tx.rollback().await?;
        }
        is_new
    }

    /// Gives an act its effect and its record.
    async fn run(&self, tx: &mut Tx, request: &ApplyRequest, effect: Effect) -> Result<Preview, Refused> {
        let ApplyRequest { act_id, who, because, act } = request;
        if act.flow_id.is_nil() {
            return Err(Refused::Bad("`flow_id` cannot be the nil UUID".to_owned()));
        }
        let context = act.context.iter().map(|(name, value)| (format!("{CE_CONTEXT_PREFIX}{name}"), value.clone()));
        let metadata = tx.enter_act(*act_id, act.flow_id, context.collect())?;
        let (done, preview) = effect.run(tx, self.mesh.context()).await?;
        let record = Record::new(who.trim().to_owned(), because.trim().to_owned(), done);
        let body = envelope::encode_body(&record);
        let body = body.map_err(|error| Refused::Bad(format!("the act cannot be recorded: {error}")))?;
        tx.record_act(&metadata, body)?;
        Ok(preview)
    }

    async fn traces(&self, act_id: Uuid) -> sqlx::Result<Traces> {
        let select = sqlx::query_as!(
            Traces,
            r#"
            select exists (select from mesh.key_version where partition_key = $2) as "is_claimed!",
                   exists (select from mesh.held_event where event_id = $1) as "is_lost!",
                   (select payload from mesh.outbox where event_id = $1
                    union all select payload from mesh.outbox_dead where event_id = $1 limit 1) as unpublished,
                   (select payload from mesh.outbox_sent where event_id = $1 limit 1) as published
            "#,
            act_id,
            record_key(act_id),
        );
        select.fetch_one(self.mesh.pool()).await
    }
}

impl Traces {
    /// Refuses to call a request done if its id belongs to another act, or to one that a failover has undone.
    fn check_repeat(&self, request: &ApplyRequest) -> Result<(), Refused> {
        let id = request.act_id;
        if self.is_lost {
            let remedy = "see `meshctl dead list --reason diverged`, and act again under another id";
            return Err(Refused::Conflict(format!("the act {id} was lost in a failover: {remedy}")));
        }
        let body = self.unpublished.as_ref().or(self.published.as_ref());
        match body.and_then(|body| serde_json::from_slice::<Record>(body).ok()) {
            Some(record) if !effect::is_recorded_as(&request.act.action, &record.done) => {
                Err(Refused::Conflict(format!("the id {id} belongs to another act: choose a new one")))
            }
            _ => Ok(()),
        }
    }
}

fn validate(ApplyRequest { act_id, who, because, act }: &ApplyRequest) -> Result<(), Refused> {
    let is_valid = |text: &str| (1..=TEXT_CHARS_MAX).contains(&text.trim().chars().count());
    if !is_valid(who) || !is_valid(because) {
        return Err(Refused::Bad(format!("`who` and `because` need 1 to {TEXT_CHARS_MAX} characters each")));
    }
    if act_id.is_nil() {
        return Err(Refused::Bad("`act_id` cannot be the nil UUID".to_owned()));
    }
    if matches!(act.action, Action::Correct { revision: None, .. }) {
        return Err(Refused::Bad("a correction needs the `revision` of the state that was shown".to_owned()));
    }
    Ok(())
}
