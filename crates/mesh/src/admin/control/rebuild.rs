//! Previews, starts and shows rebuilds.

use control::rebuild::{Preview, Rebuild, ShowRequest, StartRequest};
use envelope::Timestamp;

use super::request::Refused;
use super::subscribers::{named, require_record};
use crate::admin::rebuild::{Rebuilder, page, refusal};
use crate::store::operation::words;
use crate::store::postgres::erasure::unexpired_from;
use crate::store::postgres::rebuild::run;

pub(super) async fn preview(rebuilder: &Rebuilder, request: ShowRequest) -> Result<Preview, Refused> {
    let subscriber = named(&rebuilder.registry, &request.subscriber)?;
    if let Some(why) = refusal(&**subscriber) {
        return Err(Refused::Bad(format!("{} cannot be rebuilt: {why}", subscriber.name())));
    }
    let (stream, failed) = (&rebuilder.stream, |error| Refused::failed(&error));
    let look = stream.look().await.map_err(failed)?;
    let all = stream.count(&page::filter(&subscriber.event_type())).await.map_err(failed)?;
    let mut messages = 0;
    for version in subscriber.reads() {
        messages += stream.count(&format!("evt.{version}.*")).await.map_err(failed)?;
    }
    Ok(Preview {
        event: subscriber.event_type().fact(),
        messages,
        other_versions: all.saturating_sub(messages),
        lost: unexpired_from(rebuilder.pool(), look.first_sequence).await?.saturating_sub(1),
        reaches_back_to: look.first_stored_at.map(Timestamp::from_offset),
        latest: run::show(rebuilder.pool(), subscriber.name()).await?,
    })
}

pub(super) async fn start(rebuilder: &Rebuilder, request: StartRequest) -> Result<Rebuild, Refused> {
    require_record(&request.who, &request.reason)?;
    let of = ShowRequest { subscriber: request.subscriber.clone() };
    let Preview { lost, latest, .. } = preview(rebuilder, of.clone()).await?;
    if lost > 0 && !request.partial {
        return Err(Refused::Conflict(format!(
            "the stream no longer reaches back to its start: {lost} messages are gone"
        )));
    }
    let latest = latest.map_or(0, |latest| latest.run);
    if !(latest.max(1)..=latest + 1).contains(&request.run) {
        return Err(Refused::Conflict(format!("`run` must be {}: ask for a preview again", latest + 1)));
    }
    run::start(rebuilder.pool(), &request).await?;
    tracing::info!(subscriber = of.subscriber, who = words(&request.who), "a rebuild was requested");
    rebuilder.started.notify_waiters();
    show(rebuilder, of).await
}

pub(super) async fn show(rebuilder: &Rebuilder, request: ShowRequest) -> Result<Rebuild, Refused> {
    let name = named(&rebuilder.registry, &request.subscriber)?.name();
    run::show(rebuilder.pool(), name).await?.ok_or_else(|| Refused::NotFound(format!("{name} has never been rebuilt")))
}
