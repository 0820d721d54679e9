//! Microbenchmarks of encoding, decoding and preparing an event, without servers. The event is a three-line order of about 500
//! bytes.

use std::hint::black_box;

use criterion::{BatchSize, Criterion};
use envelope::{Event, RawMessage, decode, encode, peek, profile};
use mesh::{Failure, Handled, Received, Service, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The allocator that every service uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Ordered {
    order_id: Uuid,
    customer_id: Uuid,
    lines: Vec<Line>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Line {
    sku: String,
    quantity: u32,
    unit_price: i64,
    note: String,
}

impl Event for Ordered {
    const DOMAIN: &'static str = "bench";
    const NAME: &'static str = "ordered";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.order_id.to_string()
    }
}

struct NoOpSubscriber;

impl Subscriber for NoOpSubscriber {
    type Event = Ordered;
    const NAME: &'static str = "hear";

    async fn handle(&self, _: &mut Tx, _: Received<Ordered>) -> Result<Handled, Failure> {
        Ok(Handled::NoEffect("measured"))
    }
}

fn ordered() -> Ordered {
    let line = |number: u32| Line {
        sku: format!("sku-{number}"),
        quantity: number,
        unit_price: 1_999,
        note: "a gift, please wrap it in paper \u{2014} thank you".to_owned(),
    };
    Ordered { order_id: Uuid::from_u128(7), customer_id: Uuid::from_u128(8), lines: (1..=3).map(line).collect() }
}

fn message() -> anyhow::Result<RawMessage> {
    mesh::testing::message(&ordered(), Uuid::from_u128(9))
}

fn envelope(criterion: &mut Criterion) -> anyhow::Result<()> {
    let (event, message) = (ordered(), message()?);
    let metadata = peek(&message)?;
    criterion.bench_function("write a body", |bencher| bencher.iter(|| encode(black_box(&event))));
    criterion.bench_function("scan a body for the profile", |bencher| {
        bencher.iter(|| profile::check(black_box(&message.body)));
    });
    criterion.bench_function("write the headers", |bencher| bencher.iter(|| black_box(&metadata).to_headers()));
    criterion.bench_function("read the headers", |bencher| bencher.iter(|| peek(black_box(&message))));
    criterion.bench_function("read headers and body", |bencher| {
        bencher.iter(|| decode::<Ordered>(black_box(&message)));
    });
    Ok(())
}

fn delivery(criterion: &mut Criterion) -> anyhow::Result<()> {
    let service = Service::new("bench", "bench", sqlx::migrate::Migrator::DEFAULT).subscribe(NoOpSubscriber);
    let message = message()?;
    criterion.bench_function("take a message up to its transaction", |bencher| {
        bencher.iter_batched(
            || message.clone(),
            |message| mesh::testing::prepare(black_box(&service), message),
            BatchSize::SmallInput,
        );
    });
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let mut criterion = Criterion::default().configure_from_args();
    envelope(&mut criterion)?;
    delivery(&mut criterion)?;
    criterion.final_summary();
    Ok(())
}
