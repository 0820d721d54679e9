use super::*;
use crate::postgres::schema;

/// Between the moment in which letters are looked for and their turn, others may have run, discarded or given them up.
#[tokio::test]
async fn what_went_on_by_itself_and_does_not_any_more_is_not_run() {
    let database = schema::migrated().await;
    let ids: Vec<i64> = sqlx::query_scalar(
        "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                       headers, payload, stream_sequence, build, retry_at, discarded_at)
         select 's', gen_random_uuid(), 't', state || reason || retry_in, state, reason, '', 1, 's', '[]', '', 1, 'b',
                now() + retry_in * interval '1 second', case when state = 'discarded' then now() end
         from (values ('parked', 'behind', 0), ('parked', 'retrying', -5), ('parked', 'retrying', 30), ('parked', 'retrying', 3600),
                      ('parked', 'loop', 0), ('dead', 'attempts_exhausted', 0), ('discarded', 'behind', 0)) v (state, reason, retry_in)
         returning id",
    )
    .fetch_all(database.pool())
    .await
    .unwrap();
    let mut run = Vec::new();
    for id in ids {
        let begun = Letter { id, item: None }.begin(database.pool(), &["s".to_owned()], false, 60.0).await.unwrap();
        run.push(matches!(begun, Begun::Kept(_)));
    }
    // Later than any wait is a time that was written before the clock of the database was set back.
    assert_eq!(run, [true, true, false, true, false, false, false]);
}
