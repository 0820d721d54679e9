//! Finds the open joins in saga states. A join has the same stored form in every language.

use protocol::explain::OpenJoin;
use serde::Deserialize;
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use crate::handler::saga::outline::SagaOutline;

/// The most states that one request reads.
const STATES_MAX: i64 = 500;
/// The most open parts of one join that a reply names.
const NAMED_MAX: usize = 10;

/// A join that has been given its parts.
#[derive(Deserialize)]
struct Stored {
    status: String,
    waiting: Vec<Value>,
    done: Vec<Value>,
    refused: Vec<Value>,
}

/// The open joins of the running states that have one of the keys, or that a step for one of the events has used.
pub(super) async fn open(
    pool: &PgPool,
    sagas: &[SagaOutline],
    events: &[Uuid],
    keys: &[String],
) -> sqlx::Result<Vec<OpenJoin>> {
    if sagas.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<&str> = sagas.iter().map(|saga| saga.name).collect();
    let select = sqlx::query!(
        r#"
        select saga as "saga!", key as "key!", events as "events!", s.state::text as "state!"
        from (select saga, key, array_remove(array_agg(event_id), null) as events
              from (select saga, key, event_id from mesh.saga_step where event_id = any ($1)
                    union all
                    select saga, key, null from unnest($2::text[]) as saga, unnest($3::text[]) as key) named
              group by saga, key) touched
        cross join lateral (select state, quiet_from from mesh.saga_state
                            where saga = touched.saga and key = touched.key limit 1) s
        where s.quiet_from is null and strpos(s.state::text, '"waiting"') > 0
        limit $4
        "#,
        events,
        &names as &[&str],
        keys,
        STATES_MAX
    );
    let mut found = Vec::new();
    for row in select.fetch_all(pool).await? {
        let personal = sagas.iter().find(|saga| saga.name == row.saga).map(|saga| saga.personal).unwrap_or_default();
        let state = serde_json::from_str(&row.state).unwrap_or_default();
        for (join, is_personal) in open_in(&state, personal) {
            let answered = join.done.len() + join.refused.len();
            let named = if is_personal { 0 } else { NAMED_MAX };
            found.push(OpenJoin {
                saga: row.saga.clone(),
                key: row.key.clone(),
                events: row.events.clone(),
                open: join.waiting.iter().take(named).map(name_of).collect(),
                answered,
                total: answered + join.waiting.len(),
            });
        }
    }
    Ok(found)
}

/// The open joins at any depth of a value, each with whether it is within a personal field.
fn open_in(value: &Value, personal: &[&str]) -> Vec<(Stored, bool)> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| open_in(item, personal)).collect(),
        Value::Object(fields) => {
            if let Ok(join) = Stored::deserialize(value) {
                let is_open = join.status == "open" && !join.waiting.is_empty();
                return if is_open { vec![(join, false)] } else { Vec::new() };
            }
            let mut found = Vec::new();
            for (field, inner) in fields {
                let is_marked = personal.contains(&field.as_str());
                found.extend(open_in(inner, personal).into_iter().map(|(join, within)| (join, within || is_marked)));
            }
            found
        }
        _ => Vec::new(),
    }
}

fn name_of(part: &Value) -> String {
    part.as_str().map_or_else(|| part.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Join;

    #[test]
    fn only_joins_that_wait_are_found_at_any_depth() {
        let mut half: Join = Join::of(["flight", "hotel"]);
        assert!(!half.done("flight").completed);
        let mut failed = half.clone();
        assert!(failed.cancel().failed);
        let state = json!({
            "legs": [{ "parts": half }],
            "failed": failed,
            "not_started": Join::<String>::default(),
            "signers": { "of": Join::<u32>::of([7_u32]) },
            "lookalike": { "status": "open", "waiting": ["a"] },
        });
        let found = open_in(&state, &["signers"]);
        let found = Vec::from_iter(found.iter().map(|(join, is_personal)| (name_of(&join.waiting[0]), *is_personal)));
        assert_eq!(found, [("hotel".to_owned(), false), ("7".to_owned(), true)]);
    }
}
