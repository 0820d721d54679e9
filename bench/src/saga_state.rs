//! Measures a saga's step against a subscriber with one statement of its own, on a backlog. Both count an event in the stored
//! value of its key, and publish another.
//!
//! A batch of pure steps shares one statement to load its states and one to save them. A step that takes the `Tx` runs both for each
//! event. The published figures are from `saga-state --events 10000`.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use mesh::prelude::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::consume::{self, Note, Noted, service};
use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

/// The size of the measurement.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Events in the backlog, each with its own key
    #[arg(long, default_value_t = 15_000)]
    events: usize,
    /// Stored states of other keys, in the second half
    #[arg(long, default_value_t = 1_000_000)]
    states: i32,
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
}

#[saga("account")]
impl Account {
    #[step(Publishes::UNSTATED)]
    fn note(&mut self, effects: &mut Effects, event: &Happened) {
        self.balance += 1;
        effects.publish(Noted { id: event.id });
    }
}

#[derive(Default, Serialize, Deserialize)]
struct AccountWithTx {
    balance: i64,
}

#[saga("account")]
impl AccountWithTx {
    #[step(Publishes::UNSTATED)]
    async fn note(&mut self, tx: &mut Tx, event: &Happened) -> Result<Handled, Failure> {
        self.balance += 1;
        tx.publish(&Noted { id: event.id })?;
        Ok(Handled::Effect)
    }
}

/// Stores the backlog's states among `$1` others, in no order.
const FILL: &str = r#"
    insert into mesh.saga_state (saga, key, state)
    select 'account', id::text, '{"balance":0}'
    from (select id from account union all select gen_random_uuid() from generate_series(1, $1)) keys order by random()"#;

const BALANCES: &str = "
    select sum(a.balance + (s.state ->> 'balance')::bigint)::bigint
    from account a join mesh.saga_state s on s.saga = 'account' and s.key = a.id::text";

pub(crate) async fn measure(report: &mut Report, runs: usize, Size { events, states }: Size) -> anyhow::Result<()> {
    let rig = Rig::start(Sync::Always).await?;
    consume::prepare_with(&rig, events, scattered).await?;
    report.section("Saga state: a step against a subscriber with one statement, on a backlog");
    for others in [0, states] {
        sqlx::raw_sql("truncate mesh.saga_state").execute(&rig.pool).await?;
        sqlx::query(FILL).bind(others).execute(&rig.pool).await?;
        sqlx::raw_sql("vacuum analyze mesh.saga_state, account").execute(&rig.pool).await?;
        rig.checkpoint().await?;
        let [mut plain, mut pure, mut with_tx] = ["subscriber", "step", "step with Tx"]
            .map(|way| Series::new(format!("{way}, {others} other states, events/s")));
        // A warm-up.
        rate(&rig, service().saga::<Account>(), events).await?;
        for run in 1..=runs {
            eprintln!("saga state: run {run} of {runs}, with {others} other states");
            plain.push(rate(&rig, service().subscribe(Note), events).await?);
            pure.push(rate(&rig, service().saga::<Account>(), events).await?);
            with_tx.push(rate(&rig, service().saga::<AccountWithTx>(), events).await?);
        }
        report.ratio(&format!("step / subscriber, {others} other states"), &pure, &plain, Goal::AtLeast(0.8));
        report.limit(&format!("step with Tx / subscriber, {others} other states"), &with_tx, &plain);
        [plain, pure, with_tx].iter().for_each(|series| report.series(series));
    }
    Ok(())
}

/// Spreads the keys over the whole index. Consecutive ones would share a few pages, however many states there are.
fn scattered(n: usize) -> Happened {
    let event = Happened::with_unique_key(n);
    Happened { id: Uuid::from_u128(event.id.as_u128().reverse_bits()), ..event }
}

/// Consumes the backlog, checks that each event was counted and answered once, and returns the events per second.
async fn rate(rig: &Rig, service: Service, events: usize) -> anyhow::Result<f64> {
    sqlx::raw_sql("truncate mesh.inbox, mesh.outbox, mesh.saga_step").execute(&rig.pool).await?;
    let balances = || sqlx::query_scalar::<_, i64>(BALANCES).fetch_one(&rig.pool);
    let (before, mut durable) = (balances().await?, rig.durable("bench").await?);
    let begun = Instant::now();
    let running = rig.consumer(service).await?;
    while durable.info().await.map(|info| info.num_pending > 0 || info.num_ack_pending > 0)? {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let rate = events as f64 / begun.elapsed().as_secs_f64();
    running.stop().await?;
    let (counted, published) = (balances().await? - before, rig.pending().await?);
    ensure!(
        [counted, published] == [i64::try_from(events)?; 2],
        "of {events} events, {counted} counted and {published} published"
    );
    Ok(rate)
}
