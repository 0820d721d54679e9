//! Stores the contracts' hostile corpus among valid events. Each message is dead-lettered or accepted, as its verdict
//! specifies, and other traffic continues. An operator then clears the dead letters through the control endpoints.

use std::collections::BTreeMap;

use acceptance::checker::DeadLetter;
use acceptance::shop::{Flow, Forged, Service, Shop, Workload, bucket};
use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{run, shop};

/// The order id and the event id that every case in the corpus uses.
const ORDER: &str = "01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11";
const EVENT: &str = "01999c3e-5a40-8d77-b0a1-3c4d5e6f7081";
/// The subscribers of `OrderCreated` and `OrderCancelled`: service and name.
const CREATED: [(&str, &str); 2] = [("payments", "charge-customer"), ("inventory", "note-order")];
const CANCELLED: [(&str, &str); 2] = [("payments", "refund-cancelled-order"), ("inventory", "release-stock")];
/// The subscriber name of a dead letter whose subject matches no subscriber.
const NO_SUBSCRIBER: &str = "-";
const UNROUTABLE: [(&str, &str); 2] = [("payments", NO_SUBSCRIBER), ("inventory", NO_SUBSCRIBER)];
/// The services that get dead letters in this test.
const DEAD_LETTERING: [Service; 2] = [Service::Payments, Service::Inventory];
/// The reasons that concern only the body: with another body, the message would be a valid event.
const BODY: [&str; 11] = [
    "bad_body",
    "bom",
    "duplicate_key",
    "invalid_utf8",
    "lone_surrogate",
    "malformed_json",
    "not_an_object",
    "nul",
    "number_range",
    "too_deep",
    "too_large",
];

/// One message of the corpus.
#[derive(Deserialize)]
struct Case {
    about: String,
    subject: String,
    headers: Vec<(String, String)>,
    body: Option<String>,
    body_hex: Option<String>,
    verdict: String,
}

#[test]
fn hostile_messages_are_dead_lettered_and_an_operator_clears_them() -> Result<()> {
    run(async {
        let shop = shop("hostile").env("MESH_NEWER_VERSION_WAIT_SECONDS", "1").start().await?;
        let workload = Workload::prepare(&shop).await?;
        let (placed, ()) = tokio::try_join!(workload.place_many(&shop, 12, 1), publish(&shop))?;
        shop.end(&placed).await?;
        shop.check().await.context("after the corpus")?;
        for service in DEAD_LETTERING {
            listed(&shop, service).await?;
        }
        // Nothing has been fixed yet, so a redrive removes no dead letter and only increases the attempt counts.
        for service in DEAD_LETTERING {
            let preview = shop.preview(service, "redrive", &json!({})).await?;
            ensure!(preview["unknown_subscribers"] == json!({ (NO_SUBSCRIBER): 1 }), "{preview}");
            let count = shop.dead_letters(service, &json!({})).await?.len() - 1;
            act(&shop, service, "redrive", &json!({}), count, "failed").await?;
        }
        shop.check().await.context("after a failed redrive")?;
        for service in DEAD_LETTERING {
            repair_and_clear(&shop, service).await?;
        }
        shop.end(&workload.place_each(&shop).await?).await?;
        an_unknown_cancellation_reason_is_accepted(&shop, &workload).await?;
        shop.finish().await
    })
}

/// The set of cancellation reasons is open: a subscriber that only needs to know of the cancellation must accept a new reason.
async fn an_unknown_cancellation_reason_is_accepted(shop: &Shop, workload: &Workload) -> Result<()> {
    let declined = workload.place(shop, Flow::Declined).await?;
    shop.end(&[declined]).await?;
    shop.quiet().await?;
    let body = json!({ "order_id": declined.order_id, "reason": "fraud_suspected" }).to_string();
    let event = Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_00ff_0001);
    shop.poison(&Forged::event(event, "orders", "order_cancelled", 1, declined.order_id, &body), &[]).await
}

/// Stores the corpus, and a well-formed event that describes an invalid order.
async fn publish(shop: &Shop) -> Result<()> {
    let mut files: Vec<_> =
        std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../events/hostile"))?.flatten().collect();
    files.sort_by_key(std::fs::DirEntry::file_name);
    ensure!(files.len() >= 40, "the corpus has {} cases", files.len());
    for (number, file) in files.iter().enumerate() {
        let case: Case = serde_json::from_slice(&std::fs::read(file.path())?)?;
        let about = format!("{}: {}", file.path().display(), case.about);
        let (order, event) = names(u32::try_from(number)?).ok_or_else(|| anyhow!("no id in bucket {number}"))?;
        let subscribers = subscribers(&case);
        let reason = reason(&case).to_owned();
        let letters: Vec<_> = subscribers.iter().map(|(service, name)| (*service, *name, reason.as_str())).collect();
        shop.poison(&case.renamed(order, event)?, &letters).await.context(about)?;
    }
    let unsold = Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_00ff_0000);
    let body = json!({
        "order_id": unsold, "customer_id": unsold, "total": { "minor": -1, "currency": "EUR", "scale": 2 }, "lines": [],
    });
    let forged = Forged::event(unsold, "orders", "order_created", 1, unsold, &body.to_string());
    shop.poison(&forged, &CREATED.map(|(service, name)| (service, name, "rejected"))).await
}

/// Returns an order id in bucket `number` and an event id, neither of which a service can generate. Each case needs its own
/// bucket: a message whose key is unreadable is keyed by its subject, and no case should wait behind another.
fn names(number: u32) -> Option<(Uuid, Uuid)> {
    let mut orders = (0..).map(|n| Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_0001_0000 + n)).take(65_536);
    let order = orders.find(|order| bucket(&order.to_string()) == number)?;
    Some((order, Uuid::from_u128(0x0060_0000_0000_8000_8000_0000_0002_0000 + u128::from(number))))
}

/// The subscribers that must dead-letter a message: those of its subject, unless the message is valid.
fn subscribers(case: &Case) -> &'static [(&'static str, &'static str)] {
    let parts: Vec<&str> = case.subject.split('.').collect();
    match (case.verdict.as_str(), parts.get(2).copied()) {
        ("accepted", _) => &[],
        (_, Some("order_cancelled")) if case.is_unroutable() => &UNROUTABLE,
        (_, Some("order_created")) => &CREATED,
        (_, Some("order_cancelled")) => &CANCELLED,
        // No service with a database subscribes to the other types, so they just stay in the stream.
        _ => &[],
    }
}

/// The reason code of the expected dead letter.
fn reason(case: &Case) -> &str {
    match case.verdict.as_str() {
        _ if case.is_unroutable() => "unroutable",
        "newer_major" => "newer_version",
        verdict => verdict,
    }
}

impl Case {
    /// Whether the subject lacks a bucket as its last token.
    fn is_unroutable(&self) -> bool {
        self.subject.ends_with('*')
    }

    /// Builds the message with another order id and event id.
    fn renamed(self, order: Uuid, event: Uuid) -> Result<Forged> {
        let swap = |text: &str| {
            let lower = text.replace(ORDER, &order.to_string()).replace(EVENT, &event.to_string());
            lower.replace(&ORDER.to_uppercase(), &order.to_string().to_uppercase())
        };
        let body = match (self.body, self.body_hex) {
            (Some(text), None) => swap(&text).into_bytes(),
            (None, Some(digits)) => {
                let hex = |text: &str| text.bytes().map(|byte| format!("{byte:02x}")).collect::<String>();
                let digits = digits.replace(&hex(ORDER), &hex(&order.to_string()));
                let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16);
                (0..digits.len()).step_by(2).map(byte).collect::<Result<_, _>>()?
            }
            _ => anyhow::bail!("one of body and body_hex"),
        };
        let (stem, token) = self.subject.rsplit_once('.').ok_or_else(|| anyhow!("no bucket in {}", self.subject))?;
        // Use the new order's bucket, plus the offset that the case has in the corpus.
        let token = match token.parse::<u32>() {
            Ok(given) => ((bucket(&order.to_string()) + given + 64 - bucket(ORDER)) % 64).to_string(),
            Err(_) => token.to_owned(),
        };
        let headers = self.headers.iter().map(|(name, value)| (name.clone(), swap(value))).collect();
        Ok(Forged::raw(format!("{stem}.{token}"), headers, body))
    }
}

/// The expected number of dead letters, by subscriber and reason.
fn expected(shop: &Shop, service: Service) -> BTreeMap<(String, String), usize> {
    let mut counts = BTreeMap::new();
    let expected = shop.expected();
    for DeadLetter { subscriber, reason, .. } in expected.dead_letters.iter().filter(|l| l.service == service.name()) {
        *counts.entry((subscriber.clone(), reason.clone())).or_default() += 1;
    }
    counts
}

/// Checks that the endpoint lists each dead letter with its reason, rejected ones as `dead` and unreadable ones as `parked`,
/// and that each filter finds the right number.
async fn listed(shop: &Shop, service: Service) -> Result<()> {
    let expected = expected(shop, service);
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for letter in shop.dead_letters(service, &json!({})).await? {
        let text = |field: &str| letter[field].as_str().unwrap_or_default().to_owned();
        let state = if text("reason") == "rejected" { "dead" } else { "parked" };
        ensure!(letter["state"] == state, "{letter}");
        *counts.entry((text("subscriber"), text("reason"))).or_default() += 1;
    }
    ensure!(counts == expected, "{service} lists {counts:?}, expected were {expected:?}");
    for ((subscriber, reason), count) in expected {
        let filter = json!({ "subscriber": subscriber, "reason": reason });
        let found = shop.dead_letters(service, &filter).await?.len();
        ensure!(found == count, "{service} lists {found} dead letters for {filter}, expected {count}");
    }
    Ok(())
}

/// Applies an action to the dead letters that match a filter. Checks that the preview counts `count`, and that all have
/// `outcome`.
async fn act(shop: &Shop, service: Service, action: &str, filter: &Value, count: usize, outcome: &str) -> Result<()> {
    let preview = shop.preview(service, action, filter).await?;
    ensure!(preview["eligible"] == count && preview["blocked"] == 0, "{service}, {action} of {filter}: {preview}");
    let operation = shop.carry_out(service, &preview).await?;
    let done = shop.done(service, operation).await?;
    let outcomes = json!({ (outcome): count });
    ensure!(done["total"] == count && done["outcomes"] == outcomes, "{service}, {action} of {filter}: {done}");
    Ok(())
}

/// Repairs every body, as if a new build could read it, redrives those dead letters reason by reason, and discards the rest.
async fn repair_and_clear(shop: &Shop, service: Service) -> Result<()> {
    let good = r#"convert_to('{"order_id":"' || partition_key || '","reason":"customer"}', 'UTF8')"#;
    let reasons = BODY.map(|reason| format!("'{reason}'")).join(", ");
    let repair = format!("update mesh.dead_letter set payload = {good} where reason in ({reasons})");
    shop.servers().execute(service, repair).await?;
    for reason in BODY {
        let filter = json!({ "reason": reason });
        let count = shop.dead_letters(service, &filter).await?.len();
        if count == 0 {
            continue;
        }
        act(shop, service, "redrive", &filter, count, "redriven").await?;
        let is_settled = |letter: &DeadLetter| letter.service == service.name() && letter.reason == reason;
        shop.expected().dead_letters.retain(|letter| !is_settled(letter));
        ensure!(shop.dead_letters(service, &filter).await?.is_empty(), "{service} still has dead letters for {reason}");
    }
    let left: usize = expected(shop, service).values().sum();
    act(shop, service, "discard", &json!({}), left, "discarded").await?;
    let waiting = shop.dead_letters(service, &json!({})).await?.len();
    let discarded = shop.dead_letters(service, &json!({ "state": "discarded" })).await?.len();
    ensure!((waiting, discarded) == (0, left), "{service}: {waiting} wait, {discarded} of {left} are discarded");
    Ok(())
}
