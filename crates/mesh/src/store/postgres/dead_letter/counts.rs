//! Counts dead letters by subscriber.

use sqlx::PgPool;

use crate::base::ops::DeadLetterCounts;

/// Counting stops here, because an exact number beyond this is not worth its cost.
const COUNT_MAX: i64 = 10_000;

/// Takes the numbers. Each kind has its own limit, so that a paused subscriber's backlog hides no failure.
pub(crate) async fn look(pool: &PgPool) -> sqlx::Result<Vec<DeadLetterCounts>> {
    // A bitmap scan reads every matching entry of its index, whatever the limit.
    let mut tx = pool.begin_with("begin; set local enable_bitmapscan = off").await?;
    let rows = sqlx::query!(
        r#"
        select subscriber as "subscriber!", count(*) filter (where state = 'parked') as "parked!",
               count(*) filter (where state = 'dead') as "dead!"
        from ((select subscriber, state from mesh.dead_letter where state = 'dead' limit $1)
              union all
              (select subscriber, state from mesh.dead_letter
               where state = 'parked' and reason not in ('behind', 'retrying') limit $1)
              union all
              (select subscriber, state from mesh.dead_letter
               where state = 'parked' and reason in ('behind', 'retrying') limit $1)) kept
        group by subscriber order by subscriber
        "#,
        COUNT_MAX,
    )
    .fetch_all(&mut *tx)
    .await?;
    tx.commit().await?;
    let kept = rows.into_iter().map(|row| DeadLetterCounts {
        subscriber: row.subscriber,
        parked: row.parked.unsigned_abs(),
        dead: row.dead.unsigned_abs(),
    });
    Ok(kept.collect())
}
