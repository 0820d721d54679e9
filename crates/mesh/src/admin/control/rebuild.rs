//! Previews, starts and shows rebuilds.

use envelope::Timestamp;
use protocol::rebuild::{Preview, PreviewRequest, Rebuild, ShowRequest, StartRequest};

use super::request::Refused;
use super::subscribers::named;
use crate::admin::rebuild::Rebuilder;
use crate::store::operation::{require_record, sanitize_reason};
use crate::store::postgres::rebuild::model::ReadModel;
use crate::store::postgres::rebuild::run;

/// Finds a read model by its own name, or by that of a subscriber.
fn model(rebuilder: &Rebuilder, name: &str) -> Result<ReadModel, Refused> {
    let registry = &rebuilder.registry;
    let of_model = |unknown| registry.iter().find(|it| it.options().read_model == Some(name)).ok_or(unknown);
    Ok(ReadModel::of(registry, named(registry, name).or_else(of_model)?))
}

pub(super) async fn preview(rebuilder: &Rebuilder, request: PreviewRequest) -> Result<Preview, Refused> {
    let model = model(rebuilder, &request.subscriber)?;
    if let Some(why) = model.refusal() {
        return Err(Refused::Bad(format!("{} cannot be rebuilt: {why}", model.name)));
    }
    let stream = &rebuilder.stream;
    let failed = |error| Refused::failed(&error);
    let state = stream.state().await.map_err(failed)?;
    let all = rebuilder.count(&model).await.map_err(|error| Refused::failed(&*error))?;
    let mut messages = 0;
    for version in model.reads() {
        messages += stream.count(&format!("evt.{version}.*")).await.map_err(failed)?;
    }
    let (lost, gaps) = rebuilder.missing(&model, &state).await.map_err(|error| Refused::failed(&*error))?;
    Ok(Preview {
        event: model.events().join(", "),
        messages,
        other_versions: all.saturating_sub(messages),
        lost,
        reaches_back_to: state.first_stored_at.map(Timestamp::from_offset),
        latest: run::show(rebuilder.pool(), &model).await?,
        gaps,
        subscribers: model.subscribers.iter().map(|subscriber| subscriber.name().to_owned()).collect(),
    })
}

pub(super) async fn start(rebuilder: &Rebuilder, request: StartRequest) -> Result<Rebuild, Refused> {
    require_record(&request.who, &request.reason)?;
    let of = PreviewRequest { subscriber: request.subscriber.clone() };
    let Preview { lost, latest, gaps, .. } = preview(rebuilder, of.clone()).await?;
    if lost > 0 && !request.partial {
        return Err(Refused::Conflict(format!(
            "the stream no longer reaches back to its start: {lost} messages are gone"
        )));
    }
    let missing = gaps.total();
    if missing > 0 && !request.partial {
        return Err(Refused::Conflict(format!("up to {missing} of its messages were erased from the stream")));
    }
    let latest = latest.map_or(0, |latest| latest.run);
    if !(latest.max(1)..=latest + 1).contains(&request.run) {
        return Err(Refused::Conflict(format!("`run` must be {}: ask for a preview again", latest + 1)));
    }
    if request.run > latest {
        let model = model(rebuilder, &request.subscriber)?;
        run::start(rebuilder.pool(), &model, request.run, &request.who, &request.reason).await?;
    }
    tracing::info!(subscriber = of.subscriber, who = sanitize_reason(&request.who), "a rebuild was requested");
    rebuilder.started.notify_waiters();
    show(rebuilder, ShowRequest { subscriber: of.subscriber }).await
}

pub(super) async fn show(rebuilder: &Rebuilder, request: ShowRequest) -> Result<Rebuild, Refused> {
    let model = model(rebuilder, &request.subscriber)?;
    let latest = run::show(rebuilder.pool(), &model).await?;
    latest.ok_or_else(|| Refused::NotFound(format!("{} has never been rebuilt", model.name)))
}
