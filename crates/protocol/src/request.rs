//! Ties each request to its endpoint and its reply.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::endpoint::Endpoint;
use crate::{
    Reply, act, dead, explain, gap, history, holdup, operation, outbox, rebuild, rehearsal, saga, status, subscriber,
};

/// A request of a tool to a service.
pub trait Request: Serialize + Sync {
    /// The content of the service's [`Reply`].
    type Reply: Serialize + DeserializeOwned + Send;

    /// Where it is sent.
    fn endpoint(&self) -> Endpoint;
}

/// A tool's own way to read a whole [`Reply`], for example one that passes on the fields of a newer service.
pub trait View: DeserializeOwned {
    /// The content of the replies that it reads.
    type Of;
}

impl<T: DeserializeOwned> View for Reply<T> {
    type Of = T;
}

macro_rules! requests {
    ($($request:ty => $endpoint:ident, $reply:ty;)*) => {
        $(impl Request for $request {
            type Reply = $reply;

            fn endpoint(&self) -> Endpoint {
                Endpoint::$endpoint
            }
        })*
    };
}

requests! {
    status::StatusRequest => Status, status::StatusReply;
    explain::ExplainRequest => Explain, explain::ExplainReply;
    saga::SagasRequest => Explain, saga::SagaStates;
    holdup::HoldupsRequest => Explain, holdup::Holdups;
    outbox::OutboxRequest => Outbox, outbox::Outbox;
    outbox::WhyRequest => OutboxWhy, outbox::Explanation;
    outbox::RetryFilter => OutboxPreview, outbox::RetryPreview;
    outbox::ReconcileRequest => Reconcile, outbox::Reconciliation;
    outbox::ProbeRequest => RouteProbe, outbox::Probed;
    dead::ListRequest => DeadList, dead::Page;
    dead::ShowRequest => DeadShow, dead::Details;
    dead::PreviewRequest => DeadPreview, dead::Preview;
    rehearsal::RehearseRequest => DeadRehearse, rehearsal::Rehearsal;
    operation::ListRequest => OperationList, operation::Operations;
    operation::ShowRequest => OperationShow, operation::Progress;
    operation::StopRequest => OperationStop, operation::Progress;
    history::HistoryRequest => OperationShow, history::History;
    subscriber::ListRequest => SubscriberList, subscriber::Subscribers;
    rebuild::PreviewRequest => RebuildPreview, rebuild::Preview;
    rebuild::StartRequest => RebuildStart, rebuild::Rebuild;
    rebuild::ShowRequest => RebuildShow, rebuild::Rebuild;
    act::ListRequest => ActList, act::Choices;
    act::Act => ActPreview, act::Preview;
    act::ApplyRequest => ActApply, act::Applied;
    gap::Acceptance => GapAccept, gap::Acceptance;
}

impl Request for operation::Start {
    type Reply = operation::Progress;

    fn endpoint(&self) -> Endpoint {
        self.action.endpoint()
    }
}

impl Request for subscriber::Change {
    type Reply = subscriber::Subscriber;

    fn endpoint(&self) -> Endpoint {
        match self {
            Self::Pause(_) => Endpoint::SubscriberPause,
            Self::Resume(_) => Endpoint::SubscriberResume,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::operation::Action;

    #[test]
    fn the_choice_of_an_endpoint_is_not_in_the_body() {
        let id = Uuid::from_u128(1);
        let request = operation::StartRequest {
            token: id,
            operation_id: id,
            reason: "fixed".to_owned(),
            who: "kim".to_owned(),
            rate_per_second: None,
        };
        for (action, name) in
            [(Action::Redrive, "dead.redrive"), (Action::Discard, "dead.discard"), (Action::Retry, "outbox.retry")]
        {
            let start = operation::Start { action, request: request.clone() };
            assert_eq!(start.endpoint().name(), name);
            assert_eq!(json!(start), json!(request));
        }

        let body = json!({ "subscriber": "charge", "who": "kim", "reason": "" });
        let request: subscriber::PauseRequest = serde_json::from_value(body.clone()).unwrap();
        for (change, name) in [
            (subscriber::Change::Pause(request.clone()), "subscriber.pause"),
            (subscriber::Change::Resume(request), "subscriber.resume"),
        ] {
            assert_eq!(change.endpoint().name(), name);
            assert_eq!(json!(change), body);
        }
    }
}
