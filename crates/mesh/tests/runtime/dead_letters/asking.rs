//! A test client for the control endpoints that an operator uses.

use std::time::Duration;

use async_nats::{Client, Message};
use serde_json::{Value, json};
use testkit::{Nats, wait};
use uuid::Uuid;

use crate::world::{PATIENCE, World};

/// Calls the service's control endpoints.
pub(crate) struct Operator {
    client: Client,
}

impl Operator {
    pub(crate) async fn of(world: &World) -> Self {
        Self::on(&world.nats).await
    }

    pub(crate) async fn on(nats: &Nats) -> Self {
        Self { client: nats.admin().await.unwrap() }
    }

    /// Calls an endpoint, retrying until a replica replies.
    async fn reply(&self, endpoint: &str, body: &Value) -> Message {
        let subject = format!("mesh.ctl.probe.{endpoint}");
        wait::until(&subject, PATIENCE, || async {
            let asked = self.client.request(subject.clone(), body.to_string().into()).await;
            asked.map_err(|error| error.to_string())
        })
        .await
        .unwrap()
    }

    pub(crate) async fn ask(&self, endpoint: &str, body: Value) -> Value {
        let reply = self.reply(endpoint, &body).await;
        assert!(reply.headers.is_none(), "{endpoint} {body}: {:?}", reply.headers);
        serde_json::from_slice(&reply.payload).unwrap()
    }

    /// Calls an endpoint that must refuse, and returns the error's code and message.
    pub(crate) async fn refusal(&self, endpoint: &str, body: Value) -> (String, String) {
        let headers = self.reply(endpoint, &body).await.headers.unwrap_or_default();
        let header = |name: &str| headers.get(name).map(ToString::to_string).unwrap_or_default();
        (header("Nats-Service-Error-Code"), header("Nats-Service-Error"))
    }

    pub(crate) async fn letters(&self, filter: Value) -> Vec<Value> {
        let page = self.ask("dead.list", json!({ "filter": filter })).await;
        page["letters"].as_array().unwrap().clone()
    }

    /// Waits until the dead letters have these reasons, newest first, and returns them.
    pub(crate) async fn until_reasons(&self, reasons: &[&str]) -> Vec<Value> {
        let listed = wait::until("the dead letters", PATIENCE, || async {
            let letters = self.letters(json!({})).await;
            let is_reached = letters.iter().map(|letter| &letter["reason"]).eq(reasons);
            if is_reached { Ok(letters) } else { Err(json!(letters)) }
        });
        listed.await.unwrap()
    }

    pub(crate) async fn preview(&self, action: &str, filter: Value) -> Value {
        self.ask("dead.preview", json!({ "action": action, "filter": filter })).await
    }

    /// The request that starts an operation on a previewed set, at a high rate.
    pub(crate) fn order(preview: &Value, operation: u128) -> Value {
        json!({
            "token": preview["token"], "operation_id": Uuid::from_u128(operation), "reason": "the fault is fixed",
            "who": "kim", "rate_per_second": 200,
        })
    }

    /// Starts to redrive the dead letters that match the filter.
    pub(crate) async fn start_redrive(&self, filter: Value, operation: u128) {
        let preview = self.preview("redrive", filter).await;
        self.ask("dead.redrive", Self::order(&preview, operation)).await;
    }

    /// Redrives the dead letters that match the filter, and waits for the operation to end.
    pub(crate) async fn redrive(&self, filter: Value, operation: u128) -> Value {
        self.start_redrive(filter, operation).await;
        self.until_ended(operation).await
    }

    /// Discards the dead letters that match the filter.
    pub(crate) async fn discard(&self, filter: Value, operation: u128) -> Value {
        let preview = self.preview("discard", filter).await;
        self.ask("dead.discard", Self::order(&preview, operation)).await
    }

    pub(crate) async fn until_ended(&self, operation: u128) -> Value {
        let question = json!({ "operation_id": Uuid::from_u128(operation) });
        let ended = wait::until("the end of the operation", Duration::from_secs(60), || async {
            let progress = self.ask("operation.show", question.clone()).await;
            if progress["state"] == "running" { Err(progress) } else { Ok(progress) }
        });
        ended.await.unwrap()
    }
}
