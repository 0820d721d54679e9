//! A handler starts a flow of its own and a request continues one, alike in Rust, in a library's step and in `mesh.apply`.

use std::sync::Arc;

use envelope::{HOPS_MAX, Metadata, RawMessage, headers, ids};
use sagamesh::prelude::*;
use sagamesh::remote::HandlerKind;
use sagamesh::testing::{SagaTest, TestBed, message};
use sagamesh::{ParkReason, PublishError, Verdict};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::library::on_library;
use crate::fixtures::links::{STARTED, StartAnother, apply_as};
use crate::fixtures::schedules::Struck;
use crate::fixtures::tenant::{TENANT, of_tenant};
use crate::probe::{Answered, Opened, opened, service};
use crate::world::{database, execute};

const STARTER: Uuid = Uuid::from_u128(0xa);
const CAUSE: Uuid = Uuid::from_u128(7);
const EMPTY: &str = "truncate mesh.outbox, mesh.inbox, mesh.key_version, mesh.dead_letter, mesh.saga_step cascade";

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Waitlist {
    passed_on: u32,
}

#[saga("waitlist", key = id)]
impl Waitlist {
    #[step(publishes![Struck])]
    fn opened(&mut self, effects: &mut Effects, event: &Opened) {
        self.passed_on += 1;
        effects.start_flow(Struck { at: STARTED.to_string() });
        effects.publish(Struck { at: event.id.to_string() });
    }
}

/// The event that the handlers get. It has a context, and another flow has started its own.
fn cause(hops: u16) -> RawMessage {
    let mut raw = message(&Opened { id: STARTER, n: 1 }, CAUSE).unwrap();
    raw.headers.retain(|(name, _)| name != headers::MESH_HOPS);
    raw.headers.push((headers::MESH_HOPS.to_owned(), hops.to_string()));
    raw.headers.push((headers::CE_STARTEDBY.to_owned(), Uuid::max().to_string()));
    raw.headers.extend(of_tenant(5).headers());
    raw
}

fn effect(key: Uuid, starts_flow: bool) -> Value {
    let data = json!({ "id": key, "n": 1 });
    json!({
        "do": "publish", "type": "probe.answered.v1", "revision": 0, "key": key, "data": data,
        "starts_flow": starts_flow,
    })
}

/// Takes the published events, without the parts of their metadata that differ between two runs.
async fn take_published(bed: &TestBed) -> Vec<Metadata> {
    let published = bed.published::<Answered>().await.unwrap();
    execute(bed.pool(), EMPTY).await;
    let time = envelope::Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH);
    let comparable = |(mut metadata, _): (Metadata, Answered)| {
        metadata.extensions.sort();
        Metadata { time, trace: None, emitter: String::new(), ..metadata }
    };
    published.into_iter().map(comparable).collect()
}

fn delivery(hops: u16) -> Value {
    json!({ "id": CAUSE, "occurrence": CAUSE, "flow": STARTER, "hops": hops, "inherited": { "ce-ctxtenant": "5" } })
}

/// The flow of each event, and the flow that it names as its starter.
fn flows(events: &[Metadata]) -> Vec<(Uuid, Option<Uuid>)> {
    events.iter().map(|event| (event.correlation_id, event.started_by())).collect()
}

#[tokio::test]
async fn a_started_flow_has_the_same_headers_from_rust_a_librarys_step_and_mesh_apply_and_may_not_loop() {
    let database = database().await;
    let pool = database.pool();
    let in_rust = TestBed::new(service().subscribe(StartAnother), pool.clone());
    let kind = HandlerKind::LibraryStep { saga: "waitlist", version: 1, key: None, has_transaction: false };
    let step = |_| async { Ok(json!({ "state": 1, "effects": [effect(STARTED, true)] })) };
    let in_library = TestBed::new(on_library::<Opened, _>(kind, step), pool.clone());

    in_rust.deliver_message(cause(3), false).await;
    let expected = take_published(&in_rust).await;
    assert_eq!(flows(&expected), [(STARTED, Some(STARTER))]);
    let first = &expected[0];
    assert_eq!((first.id, first.causation_id, first.hops), (ids::derive(CAUSE, "probe/played", 0), Some(CAUSE), 4));
    assert_eq!(first.context(TENANT), Ok(5));
    in_library.deliver_message(cause(3), false).await;
    assert_eq!(take_published(&in_library).await, expected);
    apply_as(pool, delivery(3), json!([effect(STARTED, true)])).await.unwrap();
    assert_eq!(take_published(&in_rust).await, expected);

    for bed in [&in_rust, &in_library] {
        let verdicts = bed.deliver_message(cause(HOPS_MAX), false).await;
        assert_eq!(verdicts, [("played", Verdict::Parked(ParkReason::Loop))]);
        assert_eq!(take_published(bed).await, []);
    }
    for (hops, key, error) in [(HOPS_MAX, STARTED, "33 hops"), (0, Uuid::nil(), "the nil UUID")] {
        let refused = apply_as(pool, delivery(hops), json!([effect(key, true)])).await.unwrap_err().to_string();
        assert!(refused.contains(error), "{refused}");
    }
}

#[tokio::test]
async fn a_step_starts_a_flow_and_no_other_event_names_a_starter() {
    let database = database().await;
    let bed = TestBed::new(service().saga::<Waitlist>(), database.pool().clone());
    bed.deliver_message(cause(0), false).await;
    let published = bed.published::<Struck>().await.unwrap().into_iter().map(|(metadata, _)| metadata);
    assert_eq!(flows(&Vec::from_iter(published)), [(STARTED, Some(STARTER)), (STARTER, None)]);
    apply_as(bed.pool(), delivery(0), json!([effect(STARTED, true), effect(STARTER, true)])).await.unwrap();
    assert_eq!(flows(&take_published(&bed).await), [(STARTED, Some(STARTER)), (STARTER, None)]);

    let mut test = SagaTest::<Waitlist>::new();
    test.deliver(&opened(1, 2)).unwrap();
    assert_eq!(Vec::from_iter(test.started::<Struck>().into_iter().map(|event| event.at)), [STARTED.to_string()]);
    assert_eq!(test.published_names(), ["struck", "struck"]);
}

/// Like a request, it has no cause. It publishes about the key 1, and then starts a flow.
struct Webhook {
    continues: Option<Uuid>,
}

impl Timer for Webhook {
    const NAME: &'static str = "played";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        if let Some(flow) = self.continues {
            tx.continue_flow_of(&flow.to_string())?;
        }
        tx.publish(&Answered { id: Uuid::from_u128(1), n: 1 })?;
        assert!(matches!(tx.continue_flow_of("too late"), Err(PublishError::HasFlow)));
        tx.start_flow(&Answered { id: STARTED, n: 1 })?;
        Ok(Progress::Idle)
    }
}

#[tokio::test]
async fn a_request_starts_flows_from_the_one_that_it_continues_or_else_from_its_first_event() {
    let database = database().await;
    let bed = TestBed::new(service(), database.pool().clone());
    let own = Uuid::from_u128(1);
    for (continues, flow) in [(Some(STARTER), STARTER), (None, own)] {
        let expected = [(flow, None), (STARTED, Some(flow))];
        bed.tick(&Arc::new(Webhook { continues })).await.unwrap();
        assert_eq!(flows(&take_published(&bed).await), expected);
        let ticket = json!({ "root": CAUSE, "flow": continues });
        apply_as(bed.pool(), ticket, json!([effect(own, false), effect(STARTED, true)])).await.unwrap();
        assert_eq!(flows(&take_published(&bed).await), expected);
    }
}
