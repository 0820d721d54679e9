//! Records from which stream sequence on a new subscriber is owed its events, and waits until every replica knows of it.

use cli_base::clock;
use client::broker::Broker;
use client::consumers;
use client::declarations::{Declarations, Installed, store};
use client::jetstream::ConsumerInfo;
use envelope::Timestamp;
use project::nats::Declaration;
use protocol::nats::{AWAITED_FOR, DECLARATIONS_AGE_MAX, DeclaredSubscriber};

use crate::plan::Live;
use crate::subscribers;

/// Gives each subscriber that is new to an existing consumer its `since`, and the time until which it is awaited.
pub(crate) async fn dated(
    broker: &Broker,
    declaration: &Declaration,
    live: &Live,
    installed: &Installed,
) -> anyhow::Result<Declaration> {
    let mut dated = declaration.clone();
    let mut added = subscribers::added(declaration, live);
    let until = Timestamp::from_offset(clock::now().as_offset() + AWAITED_FOR);
    await_returning(&mut dated, live, installed, until);
    if added.is_empty() {
        return Ok(dated);
    }
    // Unreadable contracts must not block `apply`, which restores them.
    let before = store::contracts(broker, installed).await.and_then(|all| Declarations::of(&all)).unwrap_or_default();
    added.retain(|added| !added.is_adopted(live, &before.catalogue.services));
    let infos = consumers::infos(broker, declaration.stream_name()).await?;
    for added in added {
        let since = infos.iter().find(|info| info.name == added.service).map_or(1, first_undelivered);
        if let Some(config) = dated.consumers.get_mut(&added.service) {
            added.set_since(config, since);
            subscribers::await_until(config, &added.name, until);
        }
    }
    Ok(dated)
}

/// Awaits the subscribers that a consumer has only kept, and that the files have again, as in a second attempt at a rollout.
fn await_returning(declaration: &mut Declaration, live: &Live, installed: &Installed, until: Timestamp) {
    for (service, config) in &mut declaration.consumers {
        let declared = live.consumers.get(service).map(DeclaredSubscriber::all).unwrap_or_default();
        let applied = subscribers::last_applied(service, live, installed);
        for name in DeclaredSubscriber::all(config).keys() {
            if declared.contains_key(name) && !applied.contains_key(name) {
                subscribers::await_until(config, name, until);
            }
        }
    }
}

/// Returns once no replica delivers by the declarations of `before`. A replica may rightly have acknowledged events without the
/// new subscribers until then, so their `since` moves past those.
pub(crate) async fn take_effect(broker: &Broker, applied: &Declaration, before: &Live) -> anyhow::Result<()> {
    let added = subscribers::added(applied, before);
    if added.is_empty() && !subscribers::begins_to_await(applied, before) {
        return Ok(());
    }
    tokio::time::sleep(DECLARATIONS_AGE_MAX).await;
    let stream = applied.stream_name();
    for info in consumers::infos(broker, stream).await? {
        let Some(declared) = applied.consumers.get(&info.name) else { continue };
        let mut config = declared.clone();
        let next = first_undelivered(&info);
        for added in added.iter().filter(|added| added.service == info.name) {
            if added.subscriber.since.is_some_and(|since| since < next) {
                added.set_since(&mut config, next);
            }
        }
        if config != *declared {
            let updated = consumers::put(broker, stream, &info.name, "update", &config).await;
            updated.map_err(|error| error.during(format!("cannot update the consumer {}", info.name)))?;
        }
    }
    Ok(())
}

fn first_undelivered(info: &ConsumerInfo) -> u64 {
    info.delivered.stream_seq + 1
}
