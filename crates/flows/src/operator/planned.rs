//! One act on one flow, from its plan to its outcome.

use jsonschema::Validator;
use protocol::act::{Act, Action, Applied, ApplyRequest, Preview};
use protocol::holdup::{Holdups, HoldupsRequest};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use super::{Services, Target};
use crate::acts;
use crate::outlook::Outlooks;

/// How far an act has come. In this order, those that need attention come last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Status {
    /// Nothing has refused it so far.
    WouldApply,
    /// It is committed. While it [is pending](PlannedAct::is_pending), the stream does not have its record.
    Applied,
    /// The same, but by an earlier request with the same operation id.
    AlreadyApplied,
    /// It has changed nothing.
    Refused,
    /// The service had stopped answering before its turn.
    NotSent,
    /// It was sent, and may or may not be applied.
    Unknown,
}

/// One act.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PlannedAct {
    /// The flow.
    pub flow_id: Uuid,
    /// The key of the event or of the saga's state.
    pub key: String,
    /// The id of its record.
    pub act_id: Uuid,
    /// How far it has come.
    pub status: Status,
    /// Why it is refused, or why its outcome is unknown.
    pub detail: Option<String>,
    /// The service's preview.
    pub preview: Option<Preview>,
    /// The act in a few words, if the preview has accepted it.
    pub what: Option<String>,
    /// Its further consequences.
    pub remarks: Vec<String>,
    /// The waits of its event, as the preview has found them.
    pub waits: Vec<String>,
    /// The request, until its outcome is certain.
    request: Option<Act>,
    /// The occurrence ids and types of the flow's events about its key, until the preview has used them.
    earlier: Vec<(Uuid, String)>,
}

impl PlannedAct {
    pub(super) fn new(act_id: Uuid, target: &Target, key: &str, action: Result<Action, String>) -> Self {
        let mut act = Self {
            flow_id: target.flow_id,
            key: key.to_owned(),
            act_id,
            status: Status::WouldApply,
            detail: None,
            preview: None,
            what: None,
            remarks: Vec::new(),
            waits: Vec::new(),
            request: None,
            earlier: target.events_about(key),
        };
        match action {
            // Its preview would mislead, since the act has changed what it was about.
            _ if target.events.iter().any(|event| event.id == act_id) => act.status = Status::AlreadyApplied,
            Ok(action) => act.request = Some(target.request(action)),
            Err(why) => act.refuse(why),
        }
        act
    }

    /// Whether applying its batch would send it: it is neither refused, nor known to have its record in the stream.
    pub fn is_pending(&self) -> bool {
        self.request.is_some()
    }

    pub(super) async fn preview<S: Services>(
        &mut self,
        services: &S,
        service: &str,
        contract: Option<&Validator>,
        outlooks: &Outlooks<'_>,
    ) -> Result<(), S::Error> {
        let earlier = std::mem::take(&mut self.earlier);
        let Some(request) = &mut self.request else { return Ok(()) };
        let preview = match services.call(service, request).await {
            Ok(preview) => preview,
            Err(error) => {
                let Some(why) = S::refusal(&error) else { return Err(error) };
                self.refuse(why);
                return Ok(());
            }
        };
        if let Some(why) = contract.and_then(|contract| violation(contract, &preview)) {
            self.refuse(why);
        } else {
            // A correction is bound to the state that the operator is shown.
            if let (Action::Correct { revision, .. }, Some(state)) = (&mut request.action, &preview.state) {
                revision.get_or_insert_with(|| state.revision.clone());
            }
            let ask = |service, question| holdups(services, service, question);
            let outlook = outlooks.of(&request.action, &preview, &earlier, ask).await;
            self.what = Some(acts::wish(&request.action, &preview));
            self.remarks.extend(acts::remarks(&preview).into_iter().chain(outlook.remarks));
            self.waits = outlook.waits;
        }
        self.preview = Some(preview);
        Ok(())
    }

    pub(super) async fn apply<S: Services>(&mut self, services: &S, service: &str, who: &str, because: &str) {
        let Some(act) = self.request.clone() else { return };
        let request = ApplyRequest { act_id: self.act_id, who: who.to_owned(), because: because.to_owned(), act };
        // The act's id makes a second request safe, and another replica may take it.
        for _ in 0..2 {
            let error = match services.call(service, &request).await {
                Ok(reply) => return self.applied(reply),
                Err(error) => error,
            };
            if let Some(why) = S::refusal(&error).or_else(|| S::is_denied(&error).then(|| error.to_string())) {
                return self.refuse(why);
            }
            self.status = Status::Unknown;
            self.detail = Some(error.to_string());
        }
    }

    fn applied(&mut self, reply: Applied) {
        self.status = if reply.is_repeat { Status::AlreadyApplied } else { Status::Applied };
        self.detail = None;
        if reply.is_in_stream {
            self.request = None;
        }
    }

    fn refuse(&mut self, why: String) {
        self.status = Status::Refused;
        self.detail = Some(why);
        self.request = None;
    }
}

/// Why the contract refuses the previewed event. A service in Rust checks a body only by its type, which knows no ranges
/// or patterns.
fn violation(contract: &Validator, preview: &Preview) -> Option<String> {
    let body: Value = serde_json::from_str(&preview.events.last()?.body).ok()?;
    let error = contract.validate(&body).err()?;
    let pointer = error.instance_path().to_string();
    let place = if pointer.is_empty() { pointer } else { format!(" at {pointer}") };
    Some(format!("its contract refuses the body{place}: {error}"))
}

async fn holdups<S: Services>(services: &S, service: String, request: HoldupsRequest) -> Option<Holdups> {
    let reply = services.call(&service, &request);
    tokio::time::timeout(S::limit(Outlooks::TIMEOUT), reply).await.ok()?.ok()
}
