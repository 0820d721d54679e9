//! Keeps `mesh.subscriber.keeps_key_order` equal to the service's setting. `mesh.earlier_of_key` enforces the order by it.
//!
//! Each replica confirms its own subscribers again and again, and those that a rollout is about to bring. One that nobody confirms
//! is taken out of the order: its deliveries cannot run, and would hold back their keys for good. `mesh.overtake` then marks those that
//! later events pass, and they wait for a person when the subscriber is back.

use std::time::Duration;

use protocol::nats::KeyOrder;
use tokio::time::{Instant, timeout};

use super::SqlInbox;
use crate::base::patience;
use crate::delivery::{DeclaredOrder, OrderSetting, Outage};

const CONFIRM_EVERY: Duration = Duration::from_secs(3);

/// The pause after a failure. Deliveries may be waiting for the setting.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How long a subscriber stays in the order without being confirmed.
const LAPSES_AFTER: Duration = Duration::from_secs(9);

/// The prompt confirmations in a row that a replica needs before it lets a subscriber lapse. Until then the database may have
/// been away for the other replicas too.
const CONFIRMATIONS_BEFORE_LAPSE: u32 = 3;

/// Stores the setting whenever it changes, and confirms `subscribers` while it is on. Never returns.
pub(super) async fn keep(inbox: &SqlInbox, subscribers: &[&'static str], setting: &OrderSetting) {
    let mut declared = setting.subscribe();
    let mut confirmations = 0;
    loop {
        let order = declared.borrow_and_update().clone();
        let pause = match order {
            None => Duration::MAX,
            Some(order) => match store(inbox, subscribers, &order, &mut confirmations).await {
                Ok(()) => {
                    let pause = if order.key_order.is_across_subscribers { CONFIRM_EVERY } else { Duration::MAX };
                    setting.mark_as_stored(order);
                    pause
                }
                Err(error) => {
                    tracing::debug!(%error, "the setting {} could not be stored yet", protocol::nats::KEY_ORDER);
                    confirmations = 0;
                    RETRY_AFTER
                }
            },
        };
        let _ = timeout(pause, declared.changed()).await;
    }
}

async fn store(
    inbox: &SqlInbox,
    subscribers: &[&'static str],
    DeclaredOrder { key_order: order, absent, awaited }: &DeclaredOrder,
    confirmations: &mut u32,
) -> Result<(), Outage> {
    let included: Vec<&str> = subscribers.iter().chain(awaited).copied().filter(|name| order.includes(name)).collect();
    let began = Instant::now();
    if !included.is_empty() {
        inbox.ask(confirm(inbox, &included)).await?;
    }
    if order.is_across_subscribers && !absent.is_empty() {
        inbox.ask(list(inbox, absent)).await?;
    }
    *confirmations = if began.elapsed() < CONFIRM_EVERY { confirmations.saturating_add(1) } else { 0 };
    let lapses_after = (*confirmations >= CONFIRMATIONS_BEFORE_LAPSE).then(|| patience::limit(LAPSES_AFTER));
    inbox.ask(take_out(inbox, order, lapses_after)).await
}

async fn confirm(inbox: &SqlInbox, included: &[&str]) -> sqlx::Result<()> {
    // In a fixed order, so that two replicas cannot deadlock.
    let upsert = sqlx::query!(
        r#"
        insert into mesh.subscriber (name, keeps_key_order, seen_at)
        select name, true, now() from unnest($1::text[]) as included (name) order by name
        on conflict (name) do update set keeps_key_order = true, seen_at = excluded.seen_at
        "#,
        included as &[&str],
    );
    inbox.database.sessions.run(async |db| upsert.execute(db).await).await?;
    Ok(())
}

/// Gives absent subscribers the row by which `mesh.overtake` finds them, even if they have never been in the order.
async fn list(inbox: &SqlInbox, absent: &[&str]) -> sqlx::Result<()> {
    let insert = sqlx::query!(
        "insert into mesh.subscriber (name) select unnest($1::text[]) order by 1 on conflict do nothing",
        absent as &[&str],
    );
    inbox.database.sessions.run(async |db| insert.execute(db).await).await?;
    Ok(())
}

/// Takes out the subscribers that the setting does not include, and those that have lapsed. A confirmation far in the future
/// was written before the clock was set back.
async fn take_out(inbox: &SqlInbox, order: &KeyOrder, lapses_after: Option<Duration>) -> sqlx::Result<()> {
    let except: Vec<&str> = order.except.iter().map(String::as_str).collect();
    let update = sqlx::query!(
        r#"
        update mesh.subscriber set keeps_key_order = false
        where keeps_key_order
          and (not $1 or name = any ($2)
               or seen_at not between now() - make_interval(secs => $3) and now() + make_interval(secs => $3))
        "#,
        order.is_across_subscribers,
        &except as &[&str],
        lapses_after.map(|after| after.as_secs_f64()),
    );
    inbox.database.sessions.run(async |db| update.execute(db).await).await?;
    Ok(())
}
