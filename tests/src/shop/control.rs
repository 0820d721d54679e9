//! Sends operator requests to a service's control endpoints, as `meshctl` does.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Service, Shop};

/// How long a service may take to reply, or to finish an operation.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The base of operation ids.
const OPERATIONS: u128 = 0x0900_0000_0000_7000_8000_0000_0000_0000;
/// The page size for listing dead letters.
const PAGE: u16 = 20;

impl Shop {
    /// Sends a control request to one replica of a service.
    ///
    /// # Errors
    /// When it does not answer in time, or refuses.
    pub async fn ask(&self, service: Service, endpoint: &str, request: &Value) -> Result<Value> {
        let client = self.nats().admin().await?;
        let subject = format!("mesh.ctl.{service}.{endpoint}");
        let reply = wait::until(&subject, TIMEOUT, || async {
            client.request(subject.clone(), request.to_string().into()).await.map_err(|error| error.to_string())
        })
        .await?;
        let error = reply.headers.as_ref().and_then(|headers| headers.get("Nats-Service-Error"));
        ensure!(error.is_none(), "{endpoint} is refused: {error:?}");
        serde_json::from_slice(&reply.payload).with_context(|| format!("an answer of {service}"))
    }

    /// Lists every dead letter that matches a filter, page by page.
    ///
    /// # Errors
    /// When the service does not answer.
    pub async fn dead_letters(&self, service: Service, filter: &Value) -> Result<Vec<Value>> {
        let mut letters = Vec::new();
        let mut cursor = Value::Null;
        loop {
            let request = json!({ "filter": filter, "limit": PAGE, "cursor": cursor });
            let mut page = self.ask(service, "dead.list", &request).await?;
            let found = page["letters"].as_array_mut().ok_or_else(|| anyhow!("a page without `letters`"))?;
            letters.append(found);
            cursor = page["next_cursor"].take();
            if cursor.is_null() {
                return Ok(letters);
            }
        }
    }

    /// Previews an action, `redrive` or `discard`, on the dead letters that match a filter.
    ///
    /// # Errors
    /// When the service does not answer.
    pub async fn preview(&self, service: Service, action: &str, filter: &Value) -> Result<Value> {
        self.ask(service, "dead.preview", &json!({ "action": action, "filter": filter })).await
    }

    /// Starts a previewed action, and returns the operation's id.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn carry_out(&self, service: Service, preview: &Value) -> Result<Uuid> {
        let operation_id = Uuid::from_u128(OPERATIONS + u128::from(self.next_number()));
        let action = preview["action"].as_str().ok_or_else(|| anyhow!("a preview without an action: {preview}"))?;
        let order = json!({
            "token": preview["token"], "operation_id": operation_id, "reason": "it can be read now", "who": "kim",
        });
        self.ask(service, &format!("dead.{action}"), &order).await?;
        Ok(operation_id)
    }

    /// Waits until an operation has finished, and returns its final progress.
    ///
    /// # Errors
    /// When it is not done in time.
    pub async fn done(&self, service: Service, operation_id: Uuid) -> Result<Value> {
        let finished = wait::until("the end of an operation", TIMEOUT, || async {
            let request = json!({ "operation_id": operation_id });
            let progress = self.ask(service, "operation.show", &request).await.map_err(|error| format!("{error:#}"))?;
            if progress["state"] == "finished" { Ok(progress) } else { Err(progress.to_string()) }
        });
        Ok(finished.await?)
    }
}
