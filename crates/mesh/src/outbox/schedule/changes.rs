//! Schedules and cancels events for a program on a library, in one statement however many there are.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sqlx::PgConnection;
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Due, Waiting};
use crate::outbox::flows;

/// One change to the scheduled events.
#[derive(Debug)]
pub(crate) enum Change {
    Schedule(Box<Waiting>, Due),
    /// It concerns all [`spellings`] of the key.
    Cancel {
        event: String,
        key: String,
    },
}

/// The spellings of a key, as `mesh.spellings` gives them. A UUID is one key in both cases.
pub(crate) fn spellings(key: &str) -> BTreeSet<String> {
    let is_uuid = key.len() == 36 && Uuid::try_parse(key).is_ok();
    let cases = is_uuid.then(|| [key.to_ascii_lowercase(), key.to_ascii_uppercase()]);
    cases.into_iter().flatten().chain([key.to_owned()]).collect()
}

/// Applies the changes as if in their order.
pub(crate) async fn apply(connection: &mut PgConnection, changes: &mut [Change]) -> sqlx::Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    for change in &mut *changes {
        if let Change::Schedule(waiting, _) = change {
            flows::join(connection, &mut waiting.versions).await?;
        }
    }
    let (times, delays): (Vec<_>, Vec<_>) = changes.iter().map(Change::time_and_delay).unzip();
    let effects = Vec::from_iter(changes.iter().map(Change::effect));
    let apply = sqlx::query!(
        r#"
        select from mesh.apply_schedules(array(
            select json_populate_record(e, json_build_object('due', coalesce(at, clock_timestamp() + make_interval(secs => delay))))
            from unnest((select $1::text[]), (select $2::timestamptz[]), (select $3::float8[])) as _ (effect, at, delay),
                 json_populate_record(null::mesh.effect, effect::json) as e))
        "#,
        &effects,
        &times as &[Option<OffsetDateTime>],
        &delays,
    );
    apply.execute(connection).await.map(drop)
}

impl Change {
    fn time_and_delay(&self) -> (Option<OffsetDateTime>, f64) {
        match self {
            Self::Schedule(_, due) => due.time_and_delay(),
            Self::Cancel { .. } => (None, 0.0),
        }
    }

    /// The JSON of a `mesh.effect`, without its due time.
    fn effect(&self) -> String {
        let Waiting { metadata, versions } = match self {
            Self::Schedule(waiting, _) => &**waiting,
            Self::Cancel { event, key } => {
                return json!({ "action": "cancel", "event": event, "key": key }).to_string();
            }
        };
        let versions = versions.iter().map(|it| {
            json!({
                "id": it.event_id, "event_type": it.event_type, "key": it.key, "bucket": envelope::bucket(&it.key),
                "headers": it.headers, "body": String::from_utf8_lossy(&it.payload),
            })
        });
        let effect = json!({
            "action": "schedule", "event": metadata.event_type.qualified_name(), "key": metadata.key,
            "versions": versions.collect::<Value>(), "flow": metadata.correlation_id, "caused_by": metadata.causation_id,
            "emitter": metadata.emitter,
        });
        effect.to_string()
    }
}
