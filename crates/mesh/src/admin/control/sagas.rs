//! Reports the saga states that a flow has touched.

use protocol::explain::{ASKED_MAX, ExplainRequest};
use protocol::saga::{STATES_MAX, SagaState, SagaStates};
use sqlx::PgPool;

use super::request::Refused;
use crate::handler::saga::outline::SagaOutline;

/// The states in one reply take at most this much. Escaped, that still fits into NATS's default `max_payload`.
const REPLY_BYTES_MAX: usize = 384 * 1024;

pub(super) async fn states(pool: &PgPool, sagas: &[SagaOutline], of: ExplainRequest) -> Result<SagaStates, Refused> {
    if of.events.len() + of.keys.len() > ASKED_MAX {
        return Err(Refused::Bad(format!("at most {ASKED_MAX} events and keys in one request")));
    }
    let names: Vec<&str> = sagas.iter().map(|saga| saga.name).collect();
    // Keys find the state of a step that has not committed, such as one that cannot read it. The sagas take turns in the
    // order, so that the limit cuts only those with many states.
    let select = sqlx::query_as!(
        SagaState,
        r#"
        select saga as "saga!", key as "key!", s.state::text as "state!", s.version, s.quiet_from is not null as "ended!"
        from (select saga, key from mesh.saga_step where event_id = any ($1)
              union
              select saga, key from unnest($2::text[]) as saga, unnest($3::text[]) as key) touched
        cross join lateral (select state, version, quiet_from from mesh.saga_state
                            where saga = touched.saga and key = touched.key limit 1) s
        where s.state is not null
        order by row_number() over (partition by saga order by s.quiet_from desc nulls first, key), saga
        limit $4
        "#,
        &of.events,
        &names as &[&str],
        &of.keys,
        i64::from(STATES_MAX)
    );
    let states = select.fetch_all(pool).await?;
    let mut bytes = 0;
    let fits = |it: &SagaState| {
        bytes += it.state.len();
        bytes <= REPLY_BYTES_MAX
    };
    Ok(SagaStates { sagas: states.into_iter().take_while(fits).collect() })
}
