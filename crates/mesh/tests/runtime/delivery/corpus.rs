//! Delivers the corpus of `crates/envelope` against a database: each message is handled, or dead-lettered unchanged.

use std::path::Path;

use envelope::RawMessage;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use sagamesh::{RetryCause, Verdict};
use sqlx::PgPool;

use super::bed;
use crate::probe::AnswerOpened;
use crate::world::database;

#[path = "../../../../envelope/tests/messages/mod.rs"]
mod messages;

/// Clears the tables, so that one message does not affect the next.
async fn forget(pool: &PgPool) {
    let tables = ["inbox", "dead_letter", "delivery_attempt", "outbox", "key_version"];
    let delete = tables.map(|table| format!("delete from mesh.{table};")).concat();
    sqlx::raw_sql(sqlx::AssertSqlSafe(delete)).execute(pool).await.unwrap();
}

#[tokio::test]
async fn every_corpus_message_is_handled_or_dead_lettered() {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../envelope/corpus")).unwrap();
    assert_handled_or_dead_lettered(files.map(|file| messages::of_file(&std::fs::read(file.unwrap().path()).unwrap())))
        .await;
}

/// Set `PROPTEST_CASES` to try more messages.
#[tokio::test]
async fn every_generated_message_is_handled_or_dead_lettered() {
    let mut runner = TestRunner::default();
    let generated = messages::generated();
    let cases = runner.config().cases;
    assert_handled_or_dead_lettered((0..cases).map(|_| generated.new_tree(&mut runner).unwrap().current())).await;
}

async fn assert_handled_or_dead_lettered(messages: impl Iterator<Item = RawMessage>) {
    let database = database().await;
    let bed = bed(&database, &AnswerOpened::always());
    let mut handled = 0;
    let mut kept = 0;
    for raw in messages {
        forget(database.pool()).await;
        for (_, verdict) in bed.deliver_message(raw.clone(), false).await {
            match verdict {
                Verdict::Handled => handled += 1,
                Verdict::Parked(_) | Verdict::Dead(_) => {
                    let letter = sqlx::query_as("select payload, headers from mesh.dead_letter");
                    let (payload, headers): (Vec<u8>, String) = letter.fetch_one(database.pool()).await.unwrap();
                    assert_eq!(payload, raw.body, "{raw:?}");
                    assert_eq!(serde_json::from_str::<Vec<(String, String)>>(&headers).unwrap(), raw.headers);
                    kept += 1;
                }
                // Any other retry would mean that a message was accepted but cannot be stored.
                Verdict::Retry(retry) if retry.cause == RetryCause::NewerVersion => {}
                other => panic!("{raw:?}: {other:?}"),
            }
        }
    }
    assert!(handled >= 5 && kept >= 5, "{handled} were handled and {kept} dead-lettered");
}
