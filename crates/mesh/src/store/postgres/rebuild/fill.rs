//! The rows of a fill, which is run 0 of a subscriber's rebuild. Having such a row, or a later one, makes a subscriber known.

use sqlx::PgPool;

use super::model::ReadModel;
use crate::handler::tx::BEGIN;
use crate::nats::stream::StreamState;

/// Those of the read model's subscribers that have no row, in the order of their names.
pub(crate) async fn unknown(pool: &PgPool, model: &ReadModel) -> sqlx::Result<Vec<String>> {
    let select = sqlx::query_scalar!("select subscriber from mesh.rebuild where subscriber = any ($1)", &model.names);
    let known = select.fetch_all(pool).await?;
    Ok(model.names.iter().filter(|name| !known.contains(name)).cloned().collect())
}

/// Whether the subscriber has run before it became a read model, or under a release that did not record it. What other replicas
/// have parked for it does not count.
pub(crate) async fn has_handled(pool: &PgPool, subscriber: &str) -> sqlx::Result<bool> {
    let mut tx = pool.begin_with(BEGIN).await?;
    // For a new subscriber this reads the whole inbox, once. An index would slow every delivery.
    sqlx::raw_sql("set local statement_timeout = 0").execute(&mut *tx).await?;
    let select = sqlx::query_scalar!(
        r#"select exists (select from mesh.inbox where subscriber = $1 and no_effect is distinct from 'dead_letter') as "has!""#,
        subscriber,
    );
    let has_handled = select.fetch_one(&mut *tx).await?;
    tx.commit().await?;
    Ok(has_handled)
}

/// Makes subscribers known, unless another replica was first. With a `stream`, they get no delivery until they are fed from it.
pub(crate) async fn record(
    pool: &PgPool,
    subscribers: &[String],
    stream: Option<&StreamState>,
    omission: Option<&str>,
) -> sqlx::Result<bool> {
    let insert = sqlx::query!(
        r#"
        insert into mesh.rebuild
            (subscriber, run, state, requested_by, reason, stream_created, first_sequence, next_sequence, last_sequence, omission)
        select name, 0, case when $2::timestamptz is null then 'finished' else 'feeding' end, 'the service', 'the subscriber is new',
               $2, $3, $3, $4, $5
        from unnest($1::text[]) as name
        on conflict (subscriber) do nothing
        "#,
        subscribers,
        stream.map(|stream| stream.created),
        stream.map_or(1, |stream| stream.first_sequence.max(1)).cast_signed(),
        stream.map_or(0, |stream| stream.last_sequence).cast_signed(),
        omission,
    );
    Ok(insert.execute(pool).await?.rows_affected() > 0)
}

/// Moves a running fill to the start of a stream that has replaced its own. The inbox knows what it has applied.
pub(crate) async fn start_over(pool: &PgPool, model: &ReadModel, stream: &StreamState) -> sqlx::Result<()> {
    let update = sqlx::query!(
        r#"
        update mesh.rebuild set stream_created = $2, first_sequence = $3, next_sequence = $3, last_sequence = $4
        where subscriber = any ($1) and run = 0 and state = 'feeding'
        "#,
        &model.names,
        stream.created,
        stream.first_sequence.max(1).cast_signed(),
        stream.last_sequence.cast_signed(),
    );
    update.execute(pool).await.map(drop)
}
