//! Previews, starts and shows rebuilds.

use control::rebuild::{Gaps, Preview, PreviewWithGaps, Rebuild, ShowRequest, StartRequest};
use envelope::Timestamp;

use super::request::Refused;
use super::subscribers::{named, require_record};
use crate::admin::rebuild::{Rebuilder, page, refusal};
use crate::store::operation::sanitize_reason;
use crate::store::postgres::erasure::gaps;
use crate::store::postgres::rebuild::run;

pub(super) async fn preview(rebuilder: &Rebuilder, request: ShowRequest) -> Result<PreviewWithGaps, Refused> {
    let subscriber = named(&rebuilder.registry, &request.subscriber)?;
    if let Some(why) = refusal(&**subscriber) {
        return Err(Refused::Bad(format!("{} cannot be rebuilt: {why}", subscriber.name())));
    }
    let (stream, failed) = (&rebuilder.stream, |error| Refused::failed(&error));
    let state = stream.state().await.map_err(failed)?;
    let all = stream.count(&page::filter(&subscriber.event_type())).await.map_err(failed)?;
    let mut messages = 0;
    for version in subscriber.reads() {
        messages += stream.count(&format!("evt.{version}.*")).await.map_err(failed)?;
    }
    let (pool, mut deleted) = (rebuilder.pool(), stream.deleted().await.map_err(failed)?);
    let unexpired_from = gaps::unexpired_from(pool, state.first_sequence).await?;
    deleted.extend(unexpired_from..state.first_sequence);
    let types = Vec::from_iter(subscriber.reads().iter().map(ToString::to_string));
    let gaps = Gaps {
        erased: gaps::erased(pool, &types, state.created, unexpired_from).await?,
        unknown: gaps::unrecorded(pool, state.created, &deleted).await?.len() as u64,
    };
    let preview = Preview {
        event: subscriber.event_type().qualified_name(),
        messages,
        other_versions: all.saturating_sub(messages),
        lost: unexpired_from.saturating_sub(1),
        reaches_back_to: state.first_stored_at.map(Timestamp::from_offset),
        latest: run::show(pool, subscriber.name()).await?,
    };
    Ok(PreviewWithGaps { preview, gaps: Some(gaps) })
}

pub(super) async fn start(rebuilder: &Rebuilder, request: StartRequest) -> Result<Rebuild, Refused> {
    require_record(&request.who, &request.reason)?;
    let of = ShowRequest { subscriber: request.subscriber.clone() };
    let PreviewWithGaps { preview: Preview { lost, latest, .. }, gaps } = preview(rebuilder, of.clone()).await?;
    if lost > 0 && !request.partial {
        return Err(Refused::Conflict(format!(
            "the stream no longer reaches back to its start: {lost} messages are gone"
        )));
    }
    if let Some(missing @ 1..) = gaps.map(Gaps::total).filter(|_| !request.partial) {
        return Err(Refused::Conflict(format!("up to {missing} of its messages were erased from the stream")));
    }
    let latest = latest.map_or(0, |latest| latest.run);
    if !(latest.max(1)..=latest + 1).contains(&request.run) {
        return Err(Refused::Conflict(format!("`run` must be {}: ask for a preview again", latest + 1)));
    }
    run::start(rebuilder.pool(), &request).await?;
    tracing::info!(subscriber = of.subscriber, who = sanitize_reason(&request.who), "a rebuild was requested");
    rebuilder.started.notify_waiters();
    show(rebuilder, of).await
}

pub(super) async fn show(rebuilder: &Rebuilder, request: ShowRequest) -> Result<Rebuild, Refused> {
    let name = named(&rebuilder.registry, &request.subscriber)?.name();
    run::show(rebuilder.pool(), name).await?.ok_or_else(|| Refused::NotFound(format!("{name} has never been rebuilt")))
}
