//! The corpus of `crates/envelope` against a database: whatever arrives is settled or kept as it came, and holds nobody up.

#[path = "../../../../envelope/tests/messages/mod.rs"]
mod messages;

use std::path::Path;

use envelope::RawMessage;
use mesh::{RetryCause, Verdict};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use sqlx::PgPool;

use super::bed;
use crate::probe::AnswerOpened;
use crate::world::database;

/// Nothing of one message is there for the next.
async fn forget(pool: &PgPool) {
    let tables = ["inbox", "dead_letter", "delivery_attempt", "outbox", "key_version"];
    let delete = tables.map(|table| format!("delete from mesh.{table};")).concat();
    sqlx::raw_sql(sqlx::AssertSqlSafe(delete)).execute(pool).await.unwrap();
}

#[tokio::test]
async fn every_message_of_the_corpus_is_settled_or_kept() {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../envelope/corpus")).unwrap();
    assert_settled_or_kept(files.map(|file| messages::of_file(&std::fs::read(file.unwrap().path()).unwrap()))).await;
}

/// `PROPTEST_CASES` has it look for longer.
#[tokio::test]
async fn every_generated_message_is_settled_or_kept() {
    let (mut runner, generated) = (TestRunner::default(), messages::generated());
    let cases = runner.config().cases;
    assert_settled_or_kept((0..cases).map(|_| generated.new_tree(&mut runner).unwrap().current())).await;
}

async fn assert_settled_or_kept(messages: impl Iterator<Item = RawMessage>) {
    let database = database().await;
    let bed = bed(&database, &AnswerOpened::always());
    let (mut handled, mut kept) = (0, 0);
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
                // Any other retry would be of a message that was accepted and cannot be stored.
                Verdict::Retry(retry) if retry.cause == RetryCause::NewerVersion => {}
                other => panic!("{raw:?}: {other:?}"),
            }
        }
    }
    assert!(handled >= 5 && kept >= 5, "{handled} were handled and {kept} kept");
}
