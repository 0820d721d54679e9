//! Injects faults that let a later event overtake an earlier one: at the commit, the publish or the delivery.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::stream::Config;
use async_nats::jetstream::{self, AckKind, Message};
use futures_util::StreamExt;
use sagamesh_testkit::wait;
use tokio::time::Instant;
use uuid::Uuid;

use super::broker::{BROKER, STREAM, declare};
use super::run::{Run, hold};
use crate::schedule::{End, Service};

/// The commit of every n-th event is delayed, so that the others overtake it.
const LATE_EVERY: u32 = 5;
/// How much longer than its own duration a step may take, with other shops on the same two cores.
const STEP_LIMIT: Duration = Duration::from_secs(90);
/// Every subject but that of `OrderCreated`.
const LATER_SUBJECTS: [&str; 4] =
    ["evt.orders.order_cancelled.>", "evt.orders.order_confirmed.>", "evt.payments.>", "evt.inventory.>"];
/// How many keys must have several messages pulled before the messages are returned.
const KEYS_MIN: usize = 5;
/// The expiry of one pull request.
const PULL: Duration = Duration::from_millis(200);
/// The redelivery delay of a returned message.
const AGAIN_AFTER: Duration = Duration::from_millis(10);

/// Unacknowledged messages by key, in stream order, each with the id under which an inbox records it.
type Taken = BTreeMap<String, Vec<(Uuid, Message)>>;

impl Run<'_> {
    /// Delays `commits` commits after their outbox rows have been numbered, and waits until all have finished.
    pub(super) async fn delay_commits(&self, service: Service, commits: u32, delay_millis: u64) -> Result<()> {
        let delay = Duration::from_millis(delay_millis);
        let last = commits * LATE_EVERY;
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
            .until_none(service.of_shop(), "commits that are to be late", lingering, delay + STEP_LIMIT)
            .await
    }

    /// Makes the stream reject `OrderCreated` for a while, but still accept every later event type.
    pub(super) async fn refuse_first_events(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let jetstream = jetstream::new(self.shop.nats().admin().await?);
        let declared = jetstream.get_stream(STREAM).await?.cached_info().config.clone();
        let narrow = Config { subjects: LATER_SUBJECTS.map(str::to_owned).into(), ..declared.clone() };
        jetstream.update_stream(narrow).await.context("take a subject from the stream")?;
        hold(millis).await;
        jetstream.update_stream(declared).await.map(drop).context("give the stream its subjects back")
    }

    /// Pulls a service's messages as an additional replica would, and returns them so that each key's events are settled in
    /// reverse order.
    pub(super) async fn reverse(&self, service: Service) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let durable: PullConsumer =
            stream.get_consumer(service.of_shop().name()).await.map_err(|error| anyhow!(error))?;
        // Otherwise the replicas would read the missing events from the stream. They see the change when they reconnect.
        let mut unordered = durable.cached_info().config.clone();
        unordered.metadata.remove("mesh.order");
        declare(&stream, unordered).await?;
        let mut taken = Taken::new();
        self.without(&[(service, End::Nats)], take(&durable, &mut taken)).await?;
        let mut overtaken = 0;
        while !taken.is_empty() {
            let last: Vec<_> = taken.values_mut().filter_map(Vec::pop).collect();
            taken.retain(|_, earlier| !earlier.is_empty());
            overtaken += self.nak_and_wait(service, &last, &taken).await?;
        }
        ensure!(overtaken > 0, "no event was settled before an earlier one of its key");
        Ok(())
    }

    /// Returns messages with a NAK and waits until they are settled. Counts the earlier messages that are then still unsettled.
    async fn nak_and_wait(&self, service: Service, last: &[(Uuid, Message)], earlier: &Taken) -> Result<usize> {
        for (_, message) in last {
            message.ack_with(AckKind::Nak(Some(AGAIN_AFTER))).await.map_err(|error| anyhow!(error))?;
        }
        let overtaken = wait::until("later events to be settled", STEP_LIMIT, || async {
            report_in_progress(earlier).await.map_err(|error| format!("{error:#}"))?;
            let settled = self.shop.servers().settled(service.of_shop()).await.map_err(|error| format!("{error:#}"))?;
            match last.iter().filter(|(id, _)| !settled.contains(id)).count() {
                0 => Ok(earlier.values().flatten().filter(|(id, _)| !settled.contains(id)).count()),
                open => Err(format!("{open} of {} are not", last.len())),
            }
        });
        Ok(overtaken.await?)
    }
}

/// Pulls messages until enough keys have more than one.
async fn take(durable: &PullConsumer, taken: &mut Taken) -> Result<()> {
    let begun = Instant::now();
    while taken.values().filter(|events| events.len() > 1).count() < KEYS_MIN {
        ensure!(begun.elapsed() < STEP_LIMIT, "fewer than {KEYS_MIN} keys have two events in flight");
        let mut messages = durable.batch().expires(PULL).messages().await?;
        while let Some(message) = messages.next().await {
            let message = message.map_err(|error| anyhow!(error))?;
            let header = |name: &str| message.headers.as_ref()?.get(name).map(|value| value.as_str().to_owned());
            let id =
                header("ce-occurrenceid").or_else(|| header("ce-id")).context("an event without an id")?.parse()?;
            let key = header("ce-partitionkey").context("an event without a key")?;
            taken.entry(key).or_default().push((id, message));
        }
        report_in_progress(taken).await?;
    }
    Ok(())
}

/// Reports these messages as in progress, so that the server does not redeliver them.
async fn report_in_progress(taken: &Taken) -> Result<()> {
    for (_, message) in taken.values().flatten() {
        message.ack_with(AckKind::Progress).await.map_err(|error| anyhow!(error))?;
    }
    Ok(())
}
