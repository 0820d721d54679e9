//! The results and failures of outside calls in a capture. They travel inside the service's state, so they get the same
//! pseudonyms.

use std::ops::Not;

use capture::{StoredEvent, state};
use envelope::json::Json;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use super::records::shortened;

/// Field names are prefixed, so that none is mistaken for a personal field of an event.
#[derive(Serialize, Deserialize)]
pub(super) struct CapturedCall {
    #[serde(rename = "mesh.event")]
    event_id: Uuid,
    #[serde(rename = "mesh.subscriber")]
    subscriber: String,
    #[serde(rename = "mesh.result", default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    result: Option<Value>,
    /// The last error, if it made a dead letter at once.
    #[serde(rename = "mesh.rejection", skip_serializing_if = "Option::is_none")]
    rejection: Option<String>,
    /// The last error otherwise.
    #[serde(rename = "mesh.failure", skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    #[serde(rename = "mesh.failed_attempts", skip_serializing_if = "Option::is_none")]
    failed_attempts: Option<i32>,
    #[serde(rename = "mesh.redriven", default, skip_serializing_if = "Not::not")]
    is_redriven: bool,
}

/// Tells a result that is null from an absent one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

/// Lists the calls of a flow. The error of one that panicked, or that an older build made, is only in its delivery's records.
pub(super) async fn export(pool: &PgPool, flow: &[StoredEvent]) -> anyhow::Result<Vec<CapturedCall>> {
    let events: Vec<Uuid> = flow.iter().map(StoredEvent::occurrence).collect();
    let rows = sqlx::query!(
        r#"
        select event_id as "event_id!", subscriber as "subscriber!", c.result, c.rejection,
               case when c.rejection is not null then null
                    when c.result is not null then c.last_error
                    else coalesce(c.last_error, d.detail, a.history -> -1 ->> 'error') end as failure,
               nullif(c.failed_attempts, 0) as failed_attempts, c.is_redriven as "is_redriven!"
        from mesh.call c
        left join mesh.dead_letter d using (event_id, subscriber)
        left join mesh.delivery_attempt a using (event_id, subscriber)
        where event_id = any ($1) order by 1, 2
        "#,
        &events,
    );
    let mut calls = Vec::new();
    for row in rows.fetch_all(pool).await? {
        let result = row.result.map(|result| Json::parse(result.as_bytes())).transpose()?;
        calls.push(CapturedCall {
            event_id: row.event_id,
            subscriber: row.subscriber,
            result: result.as_ref().map(state::from_json),
            rejection: row.rejection.as_deref().map(shortened),
            failure: row.failure.as_deref().map(shortened),
            failed_attempts: row.failed_attempts,
            is_redriven: row.is_redriven,
        });
    }
    calls.retain(|call| call.result.is_some() || call.rejection.is_some() || call.failure.is_some());
    Ok(calls)
}

/// Stores the calls. A result that came after failures is set aside, so that those attempts fail again first.
pub(super) async fn import(pool: &PgPool, calls: Vec<CapturedCall>) -> sqlx::Result<()> {
    for call in calls {
        let result = call.result.map(|result| state::to_json(&result).to_string());
        // A call that gave up does so at once, because a replay cannot wait for its time limit.
        let gave_up = result.as_deref().and_then(capture::give_up::error_in).is_some();
        let (result, later_result) =
            if call.failed_attempts.is_some() && !gave_up { (None, result) } else { (result, None) };
        let insert = sqlx::query!(
            r#"
            insert into mesh.call
                (event_id, subscriber, attempts, result, later_result, rejection, last_error, failed_attempts, is_redriven)
            values ($1, $2, 1, $3, $4, $5, $6, $7, $8) on conflict do nothing
            "#,
            call.event_id,
            call.subscriber,
            result,
            later_result,
            call.rejection,
            call.failure,
            call.failed_attempts.unwrap_or_default(),
            call.is_redriven,
        );
        insert.execute(pool).await?;
    }
    Ok(())
}

/// Repeats the redrive of a call's dead letter, if the capture has one: the outage ends, and the event can be delivered again.
pub(super) async fn redrive(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<bool> {
    let reopen = sqlx::query!(
        r#"
        with redriven as (
            update mesh.call set result = later_result
            where event_id = $1 and subscriber = $2 and is_redriven and result is null and later_result is not null
            returning event_id
        ), letter as (
            delete from mesh.dead_letter where event_id = $1 and subscriber = $2 and exists (select from redriven)
        )
        delete from mesh.inbox where event_id = $1 and subscriber = $2 and exists (select from redriven)
        "#,
        event_id,
        subscriber,
    );
    Ok(reopen.execute(pool).await?.rows_affected() > 0)
}
