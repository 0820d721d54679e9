//! Tests the recording of dead letters.

use super::*;
use crate::postgres::schema;

/// Between the poll and the run, another process may have run, discarded or exhausted a dead letter.
#[tokio::test]
async fn an_automatic_retry_that_is_no_longer_due_is_not_run() {
    let database = schema::migrated().await;
    let ids: Vec<i64> = sqlx::query_scalar(
        "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                       headers, payload, stream_sequence, build, retry_at, discarded_at)
         select 's', gen_random_uuid(), 't', state || reason || retry_in, state, reason, '', 1, 's', '[]', '', 1, 'b',
                now() + retry_in * interval '1 second', case when state = 'discarded' then now() end
         from (values ('parked', 'behind', 0), ('parked', 'retrying', -5), ('parked', 'retrying', 3600),
                      ('parked', 'loop', 0), ('dead', 'attempts_exhausted', 0), ('discarded', 'behind', 0)) v (state, reason, retry_in)
         returning id",
    )
    .fetch_all(database.pool())
    .await
    .unwrap();
    let mut run = Vec::new();
    for id in ids {
        let begun = Letter { id, item: None }.begin(database.pool(), &["s".to_owned()], false).await.unwrap();
        run.push(matches!(begun, Begun::Loaded(_)));
    }
    assert_eq!(run, [true, true, false, false, false, false]);
}
