//! Tests crash suspects: events whose deliveries were interrupted repeatedly, any of which may be the cause.

use sagamesh::{Retry, RetryCause, Verdict};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use super::{bed, raw_event};
use crate::probe::{Act, AnswerOpened, LOCK};
use crate::world::{PATIENCE, count, database};

/// Records the attempts that crashed processes left for the first event of a key.
async fn record_attempts(pool: &PgPool, key: u128, attempts: i32, history: Value) {
    sqlx::query("insert into mesh.delivery_attempt values ($1, 'answer-opened', $2, $3)")
        .bind(Uuid::from_u128(key << 32 | 1))
        .bind(attempts)
        .bind(history)
        .execute(pool)
        .await
        .unwrap();
}

/// Key 1 is in its handler, and could crash the process at any moment. Key 2 has one attempt left: a dual-published event can
/// use up its attempts faster than the real cause. Key 3 has also failed once on its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_suspects_run_one_at_a_time_while_other_deliveries_continue() {
    let database = database().await;
    let pool = database.pool();
    record_attempts(pool, 1, 2, json!([])).await;
    record_attempts(pool, 2, 9, json!([])).await;
    record_attempts(pool, 3, 3, json!([{ "attempt": 1, "error": "once" }])).await;
    let subscriber =
        AnswerOpened::script(|received| if received.event.id.as_u128() == 1 { Act::Lock } else { Act::Answer });
    let subscriber = subscriber.policy(|policy| policy.attempts_max = 10);
    let bed = bed(&database, &subscriber);
    let deliver = async |key, is_redelivery| bed.deliver_message(raw_event(key, 1), is_redelivery).await[0].1.clone();
    let mut holder = pool.begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();

    let meanwhile = async {
        let entered = || async { subscriber.entries().pop().ok_or_else(|| "the handler has not started".to_owned()) };
        wait::until("the handler", PATIENCE, entered).await.unwrap();
        for key in [2, 3, 2] {
            let verdict = deliver(key, true).await;
            assert!(matches!(verdict, Verdict::Retry(Retry { cause: RetryCause::Running, .. })), "{key}: {verdict:?}");
        }
        assert_eq!(deliver(4, false).await, Verdict::Handled, "new");
        assert_eq!(deliver(5, true).await, Verdict::Handled, "interrupted once");
        holder.rollback().await.unwrap();
    };
    assert_eq!(tokio::join!(deliver(1, true), meanwhile).0, Verdict::Handled);

    for key in [2, 3] {
        assert_eq!(deliver(key, true).await, Verdict::Handled, "{key}");
    }
    let entered: Vec<_> = subscriber.entries().iter().map(|entry| (entry.key.as_u128(), entry.attempt)).collect();
    assert_eq!(entered, [(1, 3), (4, 1), (5, 2), (2, 10), (3, 4)]);
    assert_eq!(count(pool, "select count(*) from mesh.delivery_attempt").await, 0);
}
