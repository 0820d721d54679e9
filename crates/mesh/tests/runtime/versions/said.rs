//! All major versions of an occurrence are published in one transaction, with ids derived from the occurrence.

use envelope::ids;
use sagamesh::Verdict;
use sagamesh::testing::{TestBed, message};
use uuid::Uuid;

use super::{CloseOpened, Closed, deliver_one};
use crate::probe::{Opened, service};
use crate::world::{World, database};

const KEY: Uuid = Uuid::from_u128(7);

/// One row of the outbox: type, id, occurrence, cause, key version, body.
type Row = (String, Uuid, Option<String>, Option<String>, i64, String);

async fn rows(pool: &sqlx::PgPool) -> Vec<Row> {
    sqlx::query_as(
        "select event_type, event_id,
                (select h ->> 1 from json_array_elements(headers::json) h where h ->> 0 = 'ce-occurrenceid'),
                (select h ->> 1 from json_array_elements(headers::json) h where h ->> 0 = 'ce-causationid'),
                key_version, convert_from(payload, 'utf8')
         from mesh.outbox order by seq",
    )
    .fetch_all(pool)
    .await
    .unwrap()
}

#[tokio::test]
async fn the_older_version_is_published_just_before_the_newer_one() {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(CloseOpened), database.pool().clone());
    let cause = Uuid::from_u128(0x0198_d2f0_1c2b_u128 << 80 | 5);
    let opened = message(&Opened { id: KEY, n: 1 }, cause).unwrap();
    assert_eq!(deliver_one(&bed, &opened).await, Verdict::Handled);

    // Both versions share one ordinal, so the next event keeps the id that it had before dual publishing.
    let occurrence_at = |ordinal| ids::derive(cause, "probe/close-opened", ordinal);
    let row = |event_type: &str, id: Uuid, occurrence: Option<Uuid>, version, body: String| {
        let text = |id: Uuid| id.to_string();
        (event_type.to_owned(), id, occurrence.map(text), Some(text(cause)), version, body)
    };
    let version_row = |major, unit: &str, n, ordinal, version| {
        let body = format!(r#"{{"id":"{KEY}","{unit}":{n}}}"#);
        row(
            &format!("probe.closed.v{major}"),
            ids::of_major(occurrence_at(ordinal), major),
            Some(occurrence_at(ordinal)),
            version,
            body,
        )
    };
    let expected = [
        version_row(1, "minutes", 2, 0, 1),
        version_row(2, "seconds", 120, 0, 2),
        version_row(1, "minutes", 3, 1, 3),
        version_row(2, "seconds", 180, 1, 4),
        row("probe.answered.v1", occurrence_at(2), None, 5, format!(r#"{{"id":"{KEY}","n":1}}"#)),
    ];
    assert_eq!(rows(database.pool()).await, expected);
    assert_eq!(expected[0].1, occurrence_at(0), "the first major keeps the id that it always had");
}

#[tokio::test]
async fn a_flow_may_begin_with_a_dual_published_event() {
    let world = World::start().await;
    let running = world.run(service()).await;
    running.publish(&[Closed { id: KEY, seconds: 60 }, Closed { id: KEY, seconds: 120 }]).await.unwrap();
    world.until_published().await;
    let stored = world.stored().await;
    let [first, newer, ..] = &stored[..] else { panic!("{stored:?}") };
    assert_eq!((first.header("ce-type"), newer.header("ce-type")), ("probe.closed.v1", "probe.closed.v2"));
    assert_eq!(newer.id(), ids::of_major(first.id(), 2));
    for (message, version) in stored.iter().zip(1..) {
        assert_eq!(message.header("ce-sequence"), format!("{version:020}"));
        assert_eq!(message.header("ce-occurrenceid"), stored[(version - 1) / 2 * 2].id().to_string());
    }
    // The next event in the transaction names as its cause a message that precedes it in the stream.
    assert_eq!(
        stored.iter().map(|message| message.header("ce-causationid")).collect::<Vec<_>>(),
        [String::new(), String::new(), newer.id().to_string(), newer.id().to_string(),]
    );
    running.stop().await.unwrap();
}
