//! Fuzzes the request body of every operation. Each body is either rejected with a reason or carried out, and the checker then
//! verifies its effect in the databases, the stream and the ledger.
//!
//! `corpus/` has a folder for each operation, with one raw body per file. Add any body that fails. Every run sends the whole
//! corpus plus newly generated bodies. `PROPTEST_CASES=5000 cargo test --workspace --test system_e2e bodies`
//! runs more cases.

use std::path::Path;

use acceptance::shop::{Method, Reply, Request, Service, Shop};
use anyhow::{Context, Result, anyhow, ensure};
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof};
use proptest::sample::{Index, select};
use proptest::strategy::{Union, ValueTree};
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{run, shop};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/corpus");

/// An operation that takes a request body.
struct Operation {
    /// The name of its folder in the corpus.
    name: &'static str,
    service: Service,
    method: Method,
    path: String,
    /// A body that it accepts.
    good: Value,
}

#[test]
fn every_body_is_rejected_with_a_reason_or_carried_out() -> Result<()> {
    run(async {
        let shop = shop("bodies").start().await?;
        tokio::try_join!(orders(&shop), accounts(&shop), stock(&shop))?;
        shop.smoke_test().await?;
        shop.finish().await
    })
}

async fn orders(shop: &Shop) -> Result<()> {
    let customer = shop.customer("EUR", 1_000_000_000).await?;
    let mug = shop.stocked(1_000_000).await?;
    let pot = shop.stocked(1_000_000).await?;
    let line = |sku: &str| json!({ "sku": sku, "quantity": 1, "unit_price": 1_999 });
    let place = Operation {
        name: "place-order",
        service: Service::Orders,
        method: Method::POST,
        path: "/orders".to_owned(),
        good: json!({ "customer_id": customer, "currency": "EUR", "lines": [line(&mug), line(&pot)] }),
    };
    let placed = |sent: &Value, reply: &Reply| -> Result<()> {
        let is_kept = ["currency", "lines"].iter().all(|field| reply.body[*field] == sent[*field]);
        ensure!(is_kept, "another order was placed: {}", reply.text);
        shop.accepted(reply).map(drop)
    };
    place.fuzz(shop, placed).await?;
    // The customer has no account, so the order is never confirmed and the cancellation is never too late.
    let order = shop.place(shop.stranger(), "EUR", &[(&mug, 1, 1_999)]).await?;
    let cancel = Operation {
        name: "cancel-order",
        service: Service::Orders,
        method: Method::POST,
        path: format!("/orders/{order}/cancel"),
        good: json!({}),
    };
    let cancelled = |_: &Value, reply: &Reply| -> Result<()> {
        ensure!(reply.body["status"] == "cancelled", "{}", reply.text);
        Ok(())
    };
    cancel.fuzz(shop, cancelled).await
}

async fn accounts(shop: &Shop) -> Result<()> {
    let open = Operation {
        name: "open-account",
        service: Service::Payments,
        method: Method::POST,
        path: "/accounts".to_owned(),
        good: json!({ "customer_id": shop.stranger(), "currency": "EUR" }),
    };
    let opened = |sent: &Value, reply: &Reply| -> Result<()> {
        ensure!(reply.body["currency"] == sent["currency"], "another account was opened: {}", reply.text);
        let customer: Uuid = serde_json::from_value(reply.body["customer_id"].clone())?;
        shop.record().deposits.insert(customer, 0);
        Ok(())
    };
    open.fuzz(shop, opened).await?;
    let customer = shop.customer("EUR", 0).await?;
    let deposit = Operation {
        name: "deposit",
        service: Service::Payments,
        method: Method::POST,
        path: format!("/accounts/{customer}/deposits"),
        good: json!({ "amount": 500 }),
    };
    let deposited = |sent: &Value, _: &Reply| -> Result<()> {
        *shop.record().deposits.entry(customer).or_default() += number_in(sent, "amount")?;
        Ok(())
    };
    deposit.fuzz(shop, deposited).await
}

async fn stock(shop: &Shop) -> Result<()> {
    let counted = shop.stocked(5).await?;
    let restocked = shop.stocked(5).await?;
    let count = Operation {
        name: "count-stock",
        service: Service::Inventory,
        method: Method::PUT,
        path: format!("/stock/{counted}"),
        good: json!({ "on_hand": 5 }),
    };
    let set = |sent: &Value, _: &Reply| -> Result<()> {
        shop.record().stocked.insert(counted.clone(), number_in(sent, "on_hand")?);
        Ok(())
    };
    count.fuzz(shop, set).await?;
    let restock = Operation {
        name: "restock",
        service: Service::Inventory,
        method: Method::POST,
        path: format!("/stock/{restocked}/restocks"),
        good: json!({ "quantity": 3 }),
    };
    let added = |sent: &Value, _: &Reply| -> Result<()> {
        *shop.record().stocked.entry(restocked.clone()).or_default() += number_in(sent, "quantity")?;
        Ok(())
    };
    restock.fuzz(shop, added).await
}

fn number_in(sent: &Value, field: &str) -> Result<i64> {
    sent[field].as_i64().with_context(|| format!("it was accepted without a number as {field}"))
}

impl Operation {
    /// Sends every body. `record_effect` records the effect of an accepted body, so that the checker verifies it.
    async fn fuzz(&self, shop: &Shop, record_effect: impl Fn(&Value, &Reply) -> Result<()>) -> Result<()> {
        let mut accepted = 0;
        let mut refused = 0;
        for body in self.bodies()? {
            let request = Request::new(self.service, self.method.clone(), &self.path).key(shop.next_key());
            let request = request.header("content-type", "application/json").body(body.clone());
            let about = || format!("{} with the body {}", self.name, body.escape_ascii());
            let reply = shop.send(&request).await.with_context(about)?;
            if reply.is_success() {
                accepted += 1;
                // An operation that needs no body also accepts an empty one.
                let sent = serde_json::from_slice::<Value>(&body).unwrap_or_default();
                record_effect(&sent, &reply).with_context(about)?;
            } else {
                refused += 1;
                is_refusal(&reply).with_context(about)?;
            }
        }
        ensure!(accepted > 0 && refused > 0, "{}: {accepted} were accepted, {refused} refused", self.name);
        Ok(())
    }

    /// The valid body, generated variations of it, and the corpus.
    fn bodies(&self) -> Result<Vec<Vec<u8>>> {
        let mut bodies = vec![self.good.to_string().into_bytes()];
        let mut runner = TestRunner::default();
        let similar = similar_to(&self.good);
        for _ in 0..runner.config().cases {
            let made_up = similar.new_tree(&mut runner).map_err(|reason| anyhow!("no body: {reason}"))?;
            bodies.push(made_up.current());
        }
        for file in std::fs::read_dir(Path::new(CORPUS).join(self.name)).context(self.name)? {
            bodies.push(std::fs::read(file?.path())?);
        }
        Ok(bodies)
    }
}

/// Checks that the response is a client error with a problem document.
fn is_refusal(reply: &Reply) -> Result<()> {
    ensure!((400..500).contains(&reply.status), "it was answered {}: {}", reply.status, reply.text);
    reply.ensure_problem()
}

/// Generates bodies shaped like a valid one, the same with fragments spliced in, and arbitrary bytes.
fn similar_to(good: &Value) -> BoxedStrategy<Vec<u8>> {
    let whole = shaped(good).prop_map(|body| body.to_string().into_bytes()).boxed();
    let pieces = vec((any::<Index>(), 0_usize..12, piece()), 1..4);
    let broken = (whole.clone(), pieces).prop_map(|(body, pieces)| {
        pieces.into_iter().fold(body, |mut body, (at, length, piece)| {
            let start = at.index(body.len() + 1);
            let end = (start + length).min(body.len());
            drop(body.splice(start..end, piece));
            body
        })
    });
    prop_oneof![6 => whole, 3 => broken, 1 => vec(any::<u8>(), 0..300)].boxed()
}

/// Generates fragments that trip up parsers.
fn piece() -> BoxedStrategy<Vec<u8>> {
    let known = vec![
        "{", "}", "[", "]", ",", ":", "\"", "\\", "\\u0000", "\\ud800", "\u{0}", "\u{feff}", "null", "-", "0", "e9",
        ".5",
    ];
    prop_oneof![
        select(known).prop_map(|piece| piece.as_bytes().to_vec()),
        "\\PC{1,4}".prop_map(String::into_bytes),
        vec(any::<u8>(), 1..3),
    ]
    .boxed()
}

/// Generates values shaped like a valid one, with some leaves replaced. An array gets a random number of its items.
fn shaped(good: &Value) -> BoxedStrategy<Value> {
    match good {
        Value::Object(fields) => {
            let fields: Vec<_> = fields.iter().map(|(name, value)| (Just(name.clone()), shaped(value))).collect();
            fields.prop_map(|fields| fields.into_iter().collect::<Value>()).boxed()
        }
        Value::Array(items) => vec(Union::new(items.iter().map(shaped)), 0..4).prop_map(Value::Array).boxed(),
        value => {
            let kin = if value.is_number() { number() } else { text() };
            prop_oneof![12 => Just(value.clone()), 4 => kin, 1 => anything()].boxed()
        }
    }
}

/// Generates numbers at and between the limits for amounts and quantities.
fn number() -> BoxedStrategy<Value> {
    let bounds = vec![-1, 0, 1, 1_000_000, 1_000_001, 1_000_000_001, 4_294_967_296, 9_007_199_254_740_992, i64::MAX];
    prop_oneof![select(bounds), 0_i64..1_000_000, any::<i32>().prop_map(i64::from)].prop_map(Value::from).boxed()
}

/// Generates valid and nearly valid customer ids, currencies and SKUs.
fn text() -> BoxedStrategy<Value> {
    prop_oneof![
        any::<u128>().prop_map(|id| Uuid::from_u128(id).to_string()),
        select(vec!["EUR", "JPY", "KWD", "XAU", "eur"]).prop_map(str::to_owned),
        "[A-Za-z0-9._-]{1,66}",
        "\\PC{0,12}",
    ]
    .prop_map(Value::from)
    .boxed()
}

fn anything() -> BoxedStrategy<Value> {
    prop_oneof![
        select(vec![Value::Null, json!([]), json!({}), json!([[{ "a": null }]])]),
        any::<bool>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        vec(any::<char>(), 0..8).prop_map(|letters| Value::from(letters.into_iter().collect::<String>())),
    ]
    .boxed()
}
