//! Removes the personal fields from the states of ended sagas.
//!
//! A step would decide wrongly on such a state, so its version is negated. No build has an upcast from a negative version, which
//! makes a late event a dead letter in every language, also after a rollback. A state that was examined gets an infinite
//! `quiet_from`, so that it is not read again unless a step runs on it.

use std::collections::HashMap;

use envelope::json::Json;
use futures_util::TryStreamExt;
use sqlx::PgPool;

use crate::handler::saga::outline::SagaOutline;

/// One statement writes about this much at most, since a state may have 128 KiB.
const BYTES_MAX: usize = 8 << 20;

/// The names of the personal fields of each saga that has some.
#[derive(Debug)]
pub(super) struct PersonalFields(HashMap<&'static str, Vec<&'static str>>);

impl PersonalFields {
    pub(super) fn of(sagas: &[SagaOutline]) -> Self {
        Self(sagas.iter().map(|saga| (saga.name, saga.expiring())).filter(|(_, names)| !names.is_empty()).collect())
    }

    /// Examines at most `most` states that have been quiet for `seconds`, and returns how many.
    pub(super) async fn expire(&self, pool: &PgPool, seconds: f64, most: i64) -> sqlx::Result<u64> {
        if self.0.is_empty() {
            return Ok(0);
        }
        let (mut sagas, mut keys, mut step_counts, mut states) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut bytes = 0;
        // A state stays whole while a dead letter that may concern it waits for an operator.
        let mut due = sqlx::query!(
            r#"
            select saga, key, steps, state::text as "state!" from mesh.saga_state s
            where quiet_from < now() - make_interval(secs => $1) and state is not null
              and not exists (
                  select from mesh.dead_letter d
                  where d.state <> 'discarded' and (d.partition_key = any (mesh.spellings(s.key)) or d.subscriber = any (s.keyed_by_field)))
            order by quiet_from limit $2
            "#,
            seconds,
            most,
        )
        .fetch(pool);
        while bytes < BYTES_MAX
            && let Some(row) = due.try_next().await?
        {
            let kept = self.0.get(row.saga.as_str()).and_then(|names| without_personal(&row.state, names));
            bytes += kept.as_ref().map_or(0, String::len);
            sagas.push(row.saga);
            keys.push(row.key);
            step_counts.push(row.steps);
            states.push(kept);
        }
        drop(due);
        if keys.is_empty() {
            return Ok(0);
        }
        // This skips a state that a step has changed or locked meanwhile.
        let update = sqlx::query!(
            "update mesh.saga_state s
             set quiet_from = 'infinity', state = coalesce(due.state::json, s.state),
                 version = case when due.state is null then s.version else -abs(s.version) end
             from unnest($1::text[], $2::text[], $3::bigint[], $4::text[]) as due (saga, key, steps, state),
                  lateral (select ctid from mesh.saga_state l where (l.saga, l.key, l.steps) = (due.saga, due.key, due.steps)
                           for update skip locked) as locked
             where s.ctid = locked.ctid",
            &sagas,
            &keys,
            &step_counts,
            &states as &[Option<String>],
        );
        Ok(update.execute(pool).await?.rows_affected())
    }
}

/// The state without the fields that hold a personal value at any depth; `None` if it has no such value. Whole fields of the state
/// go, because only those are sure to have a default with which the rest can be read.
fn without_personal(state: &str, names: &[&str]) -> Option<String> {
    let state = Json::parse(state.as_bytes()).ok().filter(|state| holds_personal(state, names))?;
    let kept = state.fields().iter().filter(|field| !is_personal(field, names));
    Some(Json::Object(kept.cloned().collect()).to_string())
}

fn holds_personal(value: &Json, names: &[&str]) -> bool {
    match value {
        Json::Array(items) => items.iter().any(|item| holds_personal(item, names)),
        _ => value.fields().iter().any(|field| is_personal(field, names)),
    }
}

fn is_personal((name, value): &(String, Json), names: &[&str]) -> bool {
    if names.contains(&name.as_str()) { !is_empty(value) } else { holds_personal(value, names) }
}

fn is_empty(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::String(text) => text.is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
        Json::Bool(_) | Json::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_goes_if_it_holds_a_personal_value_at_any_depth() {
        for (state, expected) in [
            (r#"{"name":"Ann","cents":1.10000000000000000001}"#, Some(r#"{"cents":1.10000000000000000001}"#)),
            (r#"{"guests":[{"seat":1},{"name":["Ann"]}],"name":"","paid":true}"#, Some(r#"{"name":"","paid":true}"#)),
            (r#"[{"name":7}]"#, Some("{}")),
            (r#"{"name":null,"guests":[{"name":""},{"name":[]},{"name":{}}],"note":"name"}"#, None),
        ] {
            assert_eq!(without_personal(state, &["name"]).as_deref(), expected, "{state}");
        }
    }
}
