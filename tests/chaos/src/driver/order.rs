//! Faults that put a later fact before an earlier one: at the commit, at the publish, at the delivery.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::stream::Config;
use async_nats::jetstream::{self, AckKind, Message};
use futures_util::StreamExt;
use testkit::wait;
use tokio::time::Instant;
use uuid::Uuid;

use super::broker::{BROKER, STREAM};
use super::run::{Run, hold};
use crate::schedule::{End, Service};

/// Of so many facts the commit of one is late; the others pass it.
const LATE_EVERY: u32 = 5;
/// How long a step of a fault may take beyond its own time, with other shops on the same two cores.
const PATIENCE: Duration = Duration::from_secs(90);
/// Every subject but that of `OrderCreated`.
const LATER_SUBJECTS: [&str; 4] =
    ["evt.orders.order_cancelled.>", "evt.orders.order_confirmed.>", "evt.payments.>", "evt.inventory.>"];
/// Keys of which more than one fact is taken, before they go back.
const KEYS_MIN: usize = 5;
/// How long one request for deliveries lasts.
const PULL: Duration = Duration::from_millis(200);
/// After which the server delivers again what is given back.
const AGAIN_AFTER: Duration = Duration::from_millis(10);

/// Deliveries that are not answered yet: those of each key in the order of the stream, with the ids that an inbox knows them by.
type Taken = BTreeMap<String, Vec<(Uuid, Message)>>;

impl Run<'_> {
    /// Holds the commits of so many facts that have their place in the outbox already, and waits until all are through.
    pub(super) async fn delay_commits(&self, service: Service, commits: u32, delay_millis: u64) -> Result<()> {
        let (delay, last) = (Duration::from_millis(delay_millis), commits * LATE_EVERY);
        let seconds = delay.as_secs_f64();
        // A deferred trigger runs within COMMIT, after every statement of the transaction.
        let linger = format!(
            "create sequence turn;
             create function linger() returns trigger language plpgsql security definer as $$
             declare turn bigint := nextval('public.turn');
             begin
                 if turn % {LATE_EVERY} = 0 and turn <= {last} then perform pg_sleep({seconds}); end if;
                 return null;
             end $$;
             create constraint trigger linger after insert on mesh.outbox initially deferred
             for each row execute function linger();
             create view lingering as select from turn where last_value < {last}
             union all select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'"
        );
        self.shop.servers().execute(service.of_shop(), linger).await?;
        let lingering = "select count(*) from lingering";
        self.shop
            .servers()
            .until_none(service.of_shop(), "commits that are to be late", lingering, delay + PATIENCE)
            .await
    }

    /// Has the stream take no `OrderCreated` for a while, and everything that follows one.
    pub(super) async fn refuse_first_facts(&self, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let jetstream = jetstream::new(self.shop.nats().admin().await?);
        let declared = jetstream.get_stream(STREAM).await?.cached_info().config.clone();
        let narrow = Config { subjects: LATER_SUBJECTS.map(str::to_owned).into(), ..declared.clone() };
        jetstream.update_stream(narrow).await.context("take a subject from the stream")?;
        hold(millis).await;
        jetstream.update_stream(declared).await.map(drop).context("give the stream its subjects back")
    }

    /// Pulls what a service is to hear, as one more of its processes, and gives it back so that the facts of each key are settled
    /// from the last to the first.
    pub(super) async fn reverse(&self, service: Service) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let durable = stream.get_consumer(service.of_shop().name()).await.map_err(|error| anyhow!(error))?;
        let mut taken = Taken::new();
        self.without(&[(service, End::Nats)], take(&durable, &mut taken)).await?;
        let mut overtaken = 0;
        while !taken.is_empty() {
            let last: Vec<_> = taken.values_mut().filter_map(Vec::pop).collect();
            taken.retain(|_, earlier| !earlier.is_empty());
            overtaken += self.give_back(service, &last, &taken).await?;
        }
        ensure!(overtaken > 0, "no fact was settled before an earlier one of its key");
        Ok(())
    }

    /// Gives deliveries back and waits until they are settled; how many of the earlier ones are not by then.
    async fn give_back(&self, service: Service, last: &[(Uuid, Message)], earlier: &Taken) -> Result<usize> {
        for (_, message) in last {
            message.ack_with(AckKind::Nak(Some(AGAIN_AFTER))).await.map_err(|error| anyhow!(error))?;
        }
        let overtaken = wait::until("later facts to be settled", PATIENCE, || async {
            keep_in_hand(earlier).await.map_err(|error| format!("{error:#}"))?;
            let settled = self.shop.servers().settled(service.of_shop()).await.map_err(|error| format!("{error:#}"))?;
            match last.iter().filter(|(id, _)| !settled.contains(id)).count() {
                0 => Ok(earlier.values().flatten().filter(|(id, _)| !settled.contains(id)).count()),
                open => Err(format!("{open} of {} are not", last.len())),
            }
        });
        Ok(overtaken.await?)
    }
}

/// Takes deliveries until there are several of some keys.
async fn take(durable: &PullConsumer, taken: &mut Taken) -> Result<()> {
    let begun = Instant::now();
    while taken.values().filter(|facts| facts.len() > 1).count() < KEYS_MIN {
        ensure!(begun.elapsed() < PATIENCE, "fewer than {KEYS_MIN} keys have two facts on their way");
        let mut messages = durable.batch().expires(PULL).messages().await?;
        while let Some(message) = messages.next().await {
            let message = message.map_err(|error| anyhow!(error))?;
            let header = |name: &str| message.headers.as_ref()?.get(name).map(|value| value.as_str().to_owned());
            let id = header("ce-occurrenceid").or_else(|| header("ce-id")).context("a fact without an id")?.parse()?;
            let key = header("ce-partitionkey").context("a fact without a key")?;
            taken.entry(key).or_default().push((id, message));
        }
        keep_in_hand(taken).await?;
    }
    Ok(())
}

/// Tells the server that these are still being worked on, so that it gives them to nobody else.
async fn keep_in_hand(taken: &Taken) -> Result<()> {
    for (_, message) in taken.values().flatten() {
        message.ack_with(AckKind::Progress).await.map_err(|error| anyhow!(error))?;
    }
    Ok(())
}
