//! A message that cannot be handled is dead-lettered with its reason and bytes, and later events of its key park behind it.

use std::time::Duration;

use sagamesh::{DeadReason, ParkReason, Retry, RetryCause, Verdict};
use uuid::Uuid;

use super::{bed, raw_event};
use crate::fixtures::log::Log;
use crate::probe::{Act, AnswerOpened};
use crate::world::{count, database, execute};

#[tokio::test]
async fn an_undecodable_message_is_parked_with_its_reason_and_bytes() {
    let good = raw_event(1, 1);
    let with_body = |body: &[u8]| envelope::RawMessage { body: body.to_vec(), ..good.clone() };
    let set = |name: &str, value: &str| {
        let mut raw = good.clone();
        raw.headers.iter_mut().filter(|(known, _)| known == name).for_each(|(_, old)| *old = value.to_owned());
        raw
    };
    let messages = [
        ("malformed_json", with_body(b"{\"id\":")),
        ("invalid_utf8", with_body(b"{\"id\":\"\xff\"}")),
        ("nul", with_body(br#"{"id":"\u0000"}"#)),
        ("bad_body", with_body(br#"{"id":"00000000-0000-0000-0000-000000000001"}"#)),
        ("bad_body", with_body(br#"{"id":7,"n":"seven"}"#)),
        ("malformed_headers", envelope::RawMessage { headers: Vec::new(), ..good.clone() }),
        ("malformed_headers", set("ce-id", "00000000-0000-0000-0000-000000000000")),
        ("malformed_headers", set("mesh-hops", "\u{0}\u{7f}")),
        ("subject_mismatch", envelope::RawMessage { subject: "evt.probe.opened.v1.63".to_owned(), ..good.clone() }),
    ];
    let database = database().await;
    for (reason, raw) in messages {
        execute(database.pool(), "delete from mesh.dead_letter; delete from mesh.inbox").await;
        let subscriber = AnswerOpened::always();
        let verdicts = bed(&database, &subscriber).deliver_message(raw.clone(), false).await;
        assert_eq!(verdicts[0].1, Verdict::Parked(ParkReason::Undecodable(reason)), "{raw:?}");
        let (state, kept_reason, subject, headers, payload): (String, String, String, String, Vec<u8>) =
            sqlx::query_as("select state, reason, subject, headers, payload from mesh.dead_letter")
                .fetch_one(database.pool())
                .await
                .unwrap();
        assert_eq!((state.as_str(), kept_reason.as_str()), ("parked", reason));
        assert_eq!((subject, payload), (raw.subject, raw.body));
        assert_eq!(serde_json::from_str::<Vec<(String, String)>>(&headers).unwrap(), raw.headers);
        assert!(subscriber.entries().is_empty());
    }
}

#[tokio::test]
async fn a_redelivered_message_without_an_id_is_parked_once() {
    let database = database().await;
    let bed = bed(&database, &AnswerOpened::always());
    let mut nameless = raw_event(1, 1);
    nameless.headers.retain(|(name, _)| name != "ce-id");
    for redelivered in [false, true, true] {
        // The NATS client returns headers in any order.
        nameless.headers.rotate_left(1);
        bed.deliver_message(nameless.clone(), redelivered).await;
    }
    assert_eq!(count(database.pool(), "select count(*) from mesh.dead_letter").await, 1);
    assert_eq!(count(database.pool(), "select count(*) from mesh.delivery_attempt").await, 0);
}

#[tokio::test]
async fn a_dead_letter_parks_later_events_of_its_key_only() {
    let database = database().await;
    let subscriber = AnswerOpened::script(|received| if received.event.n == 1 { Act::Reject } else { Act::Answer });
    let bed = bed(&database, &subscriber);
    assert_eq!(bed.deliver_message(raw_event(1, 1), false).await[0].1, Verdict::Dead(DeadReason::Rejected));
    let mut before = Uuid::from_u128(1 << 32 | 1);
    for n in 2..=4 {
        let verdict = bed.deliver_message(raw_event(1, n), false).await[0].1.clone();
        assert_eq!(verdict, Verdict::Parked(ParkReason::Behind(before)), "behind the one before it");
        before = Uuid::from_u128(1 << 32 | u128::from(n));
    }
    assert_eq!(bed.deliver_message(raw_event(2, 2), false).await[0].1, Verdict::Handled);
    let kept: Vec<(String, String, Option<Uuid>)> =
        sqlx::query_as("select state, reason, behind_event from mesh.dead_letter order by id")
            .fetch_all(database.pool())
            .await
            .unwrap();
    let behind = |n: u128| ("parked".to_owned(), "behind".to_owned(), Some(Uuid::from_u128(1 << 32 | n)));
    assert_eq!(kept, [("dead".to_owned(), "rejected".to_owned(), None), behind(1), behind(2), behind(3)]);
    // A redelivery of a dead-lettered event is a duplicate.
    assert_eq!(bed.deliver_message(raw_event(1, 1), true).await[0].1, Verdict::Duplicate);
    assert_eq!(bed.deliver_message(raw_event(1, 3), true).await[0].1, Verdict::Duplicate);
    assert_eq!(count(database.pool(), "select count(*) from mesh.delivery_attempt").await, 0);
}

/// Waiting in memory, it and the later events of its key would occupy the broker's acknowledgement window all that time.
#[tokio::test]
async fn a_delivery_with_a_long_back_off_is_parked_until_it_is_due() {
    let database = database().await;
    let subscriber = AnswerOpened::script(|received| match received.event.n {
        1 => Act::Fail("not today"),
        _ => Act::Answer,
    })
    .policy(|policy| {
        policy.backoff.first = Duration::from_secs(200);
        policy.backoff.longest = Duration::from_secs(3_600);
    });
    let bed = bed(&database, &subscriber);
    let first = bed.deliver_message(raw_event(1, 1), false).await[0].1.clone();
    assert!(matches!(first, Verdict::Retry(Retry { cause: RetryCause::Failure, .. })), "{first:?}");
    let second = bed.deliver_message(raw_event(1, 1), true).await[0].1.clone();
    let Verdict::Parked(ParkReason::Retrying(wait)) = second else { panic!("{second:?}") };
    assert!((200..=400).contains(&wait.as_secs()), "{wait:?}");
    let behind = Verdict::Parked(ParkReason::Behind(Uuid::from_u128(1 << 32 | 1)));
    assert_eq!(bed.deliver_message(raw_event(1, 2), false).await[0].1, behind);
    assert_eq!(bed.deliver_message(raw_event(2, 2), false).await[0].1, Verdict::Handled);
    let kept = "select count(*) from mesh.dead_letter
                where reason = 'retrying' and attempts = 2 and retry_at > parked_at + interval '3 minutes'";
    assert_eq!(count(database.pool(), kept).await, 1);
}

#[tokio::test]
async fn a_flow_over_the_hop_limit_is_parked_as_a_loop() {
    let database = database().await;
    let subscriber = AnswerOpened::always();
    let bed = bed(&database, &subscriber);
    let hops = |key: u128, hops: u16| {
        let mut raw = raw_event(key, u32::from(hops));
        raw.headers.retain(|(name, _)| name != "mesh-hops");
        raw.headers.push(("mesh-hops".to_owned(), hops.to_string()));
        raw.headers.push(("ce-causationid".to_owned(), Uuid::from_u128(9).to_string()));
        raw
    };
    assert_eq!(bed.deliver_message(hops(1, 31), false).await[0].1, Verdict::Handled);
    // The handler's reaction to this event would exceed the hop limit.
    assert_eq!(bed.deliver_message(hops(1, 32), false).await[0].1, Verdict::Parked(ParkReason::Loop));
    assert_eq!(bed.deliver_message(hops(2, 33), false).await[0].1, Verdict::Parked(ParkReason::Loop));
    assert_eq!(subscriber.entries().len(), 1);
    assert_eq!(count(database.pool(), "select count(*) from mesh.dead_letter where reason = 'loop'").await, 2);
}

#[tokio::test]
async fn a_newer_major_version_is_postponed_and_uses_no_attempt() {
    let database = database().await;
    let subscriber = AnswerOpened::always();
    let bed = bed(&database, &subscriber);
    let newer = newer_major();
    for redelivered in [false, true, true, true, true, true] {
        let verdict = bed.deliver_message(newer.clone(), redelivered).await[0].1.clone();
        let Verdict::Retry(Retry { cause: RetryCause::NewerVersion, .. }) = verdict else { panic!("{verdict:?}") };
    }
    assert_eq!(count(database.pool(), "select count(*) from mesh.dead_letter").await, 0);
}

/// The event in a major version that the subscriber does not know.
fn newer_major() -> envelope::RawMessage {
    let mut raw = raw_event(1, 1);
    raw.subject = raw.subject.replace(".v1.", ".v2.");
    for (name, value) in &mut raw.headers {
        if name == "ce-type" {
            *value = "probe.opened.v2".to_owned();
        } else if name == "ce-dataschema" {
            *value = "urn:mesh:schema:probe.opened:2:0".to_owned();
        }
    }
    raw
}

#[tokio::test]
async fn only_a_dead_letter_is_logged_as_one() {
    let log = Log::capture();
    let database = database().await;
    let subscriber = AnswerOpened::script(|received| match received.event.n {
        1 => Act::Fail("for a long time"),
        _ => Act::Reject,
    })
    .waiting(Duration::from_secs(36_000));
    let bed = bed(&database, &subscriber);
    for n in [1, 2] {
        let verdict = bed.deliver_message(raw_event(1, n), false).await.remove(0).1;
        assert!(matches!(verdict, Verdict::Parked(_)), "{verdict:?}");
    }
    log.assert_lines("the delivery is parked", 2);
    log.assert_lines("dead-lettered", 0);
    bed.deliver_message(raw_event(2, 2), false).await;
    log.assert_lines("dead-lettered", 1);
}
