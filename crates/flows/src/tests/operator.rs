//! Tests how acts are planned, previewed and applied, against a service with scripted replies.

use std::sync::Mutex;

use async_trait::async_trait;
use protocol::Request;
use protocol::act::{APPLIES_AT_ONCE, Timer};
use serde_json::Value;

use super::*;
use crate::acts;
use crate::operator::{Batch, OfferError, Services, Status, Subject, Target, Wish};

const OPERATION: Uuid = Uuid::from_u128(9);

/// The service `shop`, whose errors are codes. It offers `shop.withdrawn`, and previews any act.
struct Shop {
    /// The reply to `act.apply`, from the act's key and the number of earlier requests about that key.
    reply: fn(&str, usize) -> Result<Value, u16>,
    applies: Mutex<Vec<Value>>,
}

impl Shop {
    fn new(reply: fn(&str, usize) -> Result<Value, u16>) -> Self {
        Self { reply, applies: Mutex::default() }
    }

    fn applies_about(&self, key: &str) -> Vec<Value> {
        self.applies.lock().unwrap().iter().filter(|it| it["act"]["action"]["key"] == key).cloned().collect()
    }
}

#[async_trait]
impl Services for Shop {
    type Error = u16;

    async fn call<R: Request>(&self, service: &str, request: &R) -> Result<R::Reply, u16> {
        assert_eq!(service, "shop");
        let endpoint = request.endpoint();
        let request = json!(request);
        let reply = match endpoint.name() {
            "act.list" => {
                let fees = json!({ "items": { "minimum": 0 } });
                let schema = json!({ "required": ["fees"], "properties": { "fees": fees } });
                json!({ "offered": [{ "event": "shop.withdrawn", "key_field": "id", "schema": schema }] })
            }
            "act.preview" => match &request["action"]["body"] {
                Value::Null => json!({ "state": { "revision": "r1" } }),
                body => json!({ "events": [{ "event_type": "shop.withdrawn.v1", "key": "o", "body": body }] }),
            },
            _ => {
                let key = request["act"]["action"]["key"].as_str().unwrap();
                let earlier = self.applies_about(key).len();
                self.applies.lock().unwrap().push(request.clone());
                (self.reply)(key, earlier)?
            }
        };
        Ok(serde_json::from_value(reply).unwrap())
    }

    fn refusal(code: &u16) -> Option<String> {
        (400..500).contains(code).then(|| code.to_string())
    }
}

fn in_stream(is_in_stream: bool) -> Value {
    json!({ "is_in_stream": is_in_stream })
}

fn order(key: &str) -> Target {
    let mut placed = Story::new().0.remove(0).metadata;
    placed.key = key.to_owned();
    Target::of_events(ids::flow(key), &[placed])
}

fn publish(event: &str, body: &str) -> Wish {
    Wish::new(Subject::Publish { event: event.to_owned(), body: body.to_owned() }, None, "--key")
}

fn correction() -> Wish {
    let subject = Subject::Correct {
        service: "shop".to_owned(),
        saga: "order".to_owned(),
        revision: None,
        changes: Vec::new(),
        personal: Vec::new(),
    };
    Wish::new(subject, None, "--key")
}

async fn previewed(shop: &Shop, mut wish: Wish, targets: &[Target]) -> Batch {
    wish.read_offer(shop).await.unwrap();
    let mut batch = Batch::new(OPERATION, wish, targets);
    batch.preview(shop, &Kinds::default(), drop).await.unwrap();
    batch
}

fn statuses(batch: &Batch) -> Vec<Status> {
    batch.acts.iter().map(|act| act.status).collect()
}

#[test]
fn an_event_is_published_only_in_one_kind_of_flow_and_under_a_known_key() {
    let wish = publish("shop.withdrawn", "{}");
    let of_kind = |kind: &str| {
        let mut target = Target::of_events(ids::flow("o"), &[]);
        target.kind = Some(kind.to_owned());
        target
    };
    assert_eq!(wish.mixed_kinds(&[of_kind("trip"), of_kind("trip")]), None);
    assert_eq!(wish.mixed_kinds(&[of_kind("trip"), of_kind("tour")]).unwrap(), "tour, trip");
    assert_eq!(correction().mixed_kinds(&[of_kind("trip"), of_kind("tour")]), None);
    let batch = Batch::new(OPERATION, wish, &[of_kind("trip"), order("o")]);
    assert_eq!(statuses(&batch), [Status::Refused, Status::WouldApply]);
    assert!(batch.acts[0].detail.as_ref().unwrap().ends_with("name it with --key"));
}

#[test]
fn a_repeated_operation_finds_the_record_of_its_act() {
    for (wish, purpose) in
        [(publish("shop.withdrawn", "{}"), "publish shop.withdrawn"), (correction(), "correct shop/order")]
    {
        let mut record = Story::new().0.remove(0).metadata;
        record.id = acts::id(OPERATION, ids::flow("o"), purpose, "o");
        let batch = Batch::new(OPERATION, wish, &[Target::of_events(ids::flow("o"), &[record])]);
        assert_eq!(statuses(&batch), [Status::AlreadyApplied]);
        assert!(!batch.acts[0].is_pending());
    }
}

#[test]
fn the_next_timer_is_taken_and_a_doubtful_one_only_by_its_key() {
    let timer = |key: &str, second: u64| Timer {
        event_id: Uuid::from_u128(second.into()),
        event: "shop.expired".to_owned(),
        key: key.to_owned(),
        due_at: at(second),
    };
    let plan = |timers: &[Timer], key: Option<&str>, event_id: Option<u128>| {
        let mut target = order("o");
        target.timers = timers.to_vec();
        target.doubtful_timers = vec![timer("next", 5)];
        let subject = Subject::Fire { event: "shop.expired".to_owned(), event_id: event_id.map(Uuid::from_u128) };
        let acts = Batch::new(OPERATION, Wish::new(subject, key.map(str::to_owned), "--key"), [&target]).acts;
        Value::from_iter(acts.iter().map(|act| json!([act.key, act.remarks, act.detail])))
    };
    let own = [timer("o", 20), timer("o", 10)];
    assert_eq!(plan(&own, None, None), json!([["o", ["later ones that stay as they are: 1"], null]]));
    assert_eq!(plan(&own, None, Some(20)), json!([["o", [], null]]));
    assert_eq!(plan(&own, None, Some(30)), json!([["o", [], "no Expired is scheduled"]]));
    assert_eq!(plan(&own, Some("next"), None), json!([["next", [], null]]));
    let advice = "Expired is scheduled only about other keys, such as next; --key names one";
    assert_eq!(plan(&[], None, None), json!([["o", [], advice]]));
}

#[tokio::test]
async fn an_event_must_be_offered_and_a_violation_of_its_contract_names_the_field() {
    let shop = Shop::new(|_, _| Err(500));
    let Err(OfferError::NotOffered(why)) = publish("shop.done", "{}").read_offer(&shop).await else { panic!() };
    assert_eq!(why, "shop offers only Withdrawn to operators; Done needs the mark `offered` in its code");
    for (body, refusal) in [
        (r#"{"fees":[1]}"#, None),
        (r#"{"fees":[1,-1]}"#, Some("its contract refuses the body at /fees/1")),
        ("{}", Some("its contract refuses the body")),
    ] {
        let act = previewed(&shop, publish("shop.withdrawn", body), &[order("o")]).await.acts.remove(0);
        assert_eq!(act.detail.as_deref().and_then(|detail| detail.split(':').next()), refusal);
        assert_eq!([act.is_pending(), act.what.is_some()], [refusal.is_none(); 2]);
        assert!(act.preview.is_some(), "a tool learns from the body which values to mask in the refusal");
    }
}

#[tokio::test]
async fn a_second_confirmation_sends_only_the_uncertain_acts_and_sends_them_unchanged() {
    let shop = Shop::new(|key, earlier| match (key, earlier) {
        ("refused", _) => Err(409),
        ("retried", 0) | ("unknown", 0 | 1) => Err(500),
        ("committed", 0) => Ok(in_stream(false)),
        _ => Ok(in_stream(true)),
    });
    let keys = ["applied", "refused", "retried", "unknown", "committed"];
    let mut batch = previewed(&shop, correction(), &keys.map(order)).await;
    batch.apply(&shop, "ann", "INC-1", |_, _| ()).await;
    assert_eq!(statuses(&batch), [Status::Applied, Status::Refused, Status::Applied, Status::Unknown, Status::Applied]);
    assert_eq!(keys.map(|key| shop.applies_about(key).len()), [1, 1, 2, 2, 1]);

    batch.apply(&shop, "ann", "INC-1", |_, _| ()).await;
    assert_eq!(keys.map(|key| shop.applies_about(key).len()), [1, 1, 2, 3, 2]);
    assert!(batch.acts.iter().all(|act| !act.is_pending()));
    let sent = shop.applies_about("unknown");
    assert_eq!(sent[0], sent[2]);
    assert_eq!(sent[0]["act"]["action"]["revision"], "r1", "it applies only to the state of the preview");
}

#[tokio::test]
async fn acts_are_not_sent_to_a_silent_service_and_go_first_the_next_time() {
    let shop = Shop::new(|key, _| if key == "last" { Ok(in_stream(true)) } else { Err(503) });
    let mut targets = Vec::from_iter((0..APPLIES_AT_ONCE).map(|number| order(&number.to_string())));
    targets.push(order("last"));
    let mut batch = previewed(&shop, correction(), &targets).await;
    let mut reported = Vec::new();
    batch.apply(&shop, "ann", "INC-1", |position, act| reported.push((position, act.status))).await;
    assert_eq!(reported[APPLIES_AT_ONCE - 1..], [(15, Status::Unknown), (16, Status::NotSent)]);
    assert!(shop.applies_about("last").is_empty());

    batch.apply(&shop, "ann", "INC-1", |_, _| ()).await;
    assert_eq!(statuses(&batch)[APPLIES_AT_ONCE - 1..], [Status::Unknown, Status::Applied]);
}
