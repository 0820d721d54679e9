//! Serves the control protocol at `mesh.ctl.<service>.<endpoint>`, through the NATS service API so that `nats micro`
//! finds it too.

mod acts;
mod blockers;
mod gaps;
mod handler;
mod holdups;
mod joins;
mod outbox;
mod rebuild;
mod request;
mod sagas;
mod subscribers;

use std::sync::Arc;
use std::time::Duration;

use async_nats::Client;
use async_nats::service::endpoint::Endpoint as Requests;
use async_nats::service::{Request, Service, ServiceExt, error};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
pub(crate) use handler::Control;
use protocol::act::APPLIES_AT_ONCE;
use protocol::endpoint::Endpoint;
use request::{Refused, line};

use crate::base::clock::jittered;
use crate::nats::{Broker, fit};
use crate::store::DeadLetterStore;

/// The pause before the endpoints are subscribed to again.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(2);

/// Answers requests over the broker's current client, until the process stops.
pub(crate) async fn run<S: DeadLetterStore>(control: Arc<Control<S>>, broker: Arc<Broker>) {
    let soft = control.lifecycle.soft();
    while !soft.is_cancelled() {
        let connection = broker.connection();
        tokio::select! {
            () = serve(connection.client, Arc::clone(&control)) => {
                let pause = tokio::time::sleep(jittered(RESUBSCRIBE_AFTER, &*control.context.clock));
                soft.run_until_cancelled(pause).await;
            }
            () = broker.replaced(connection.generation) => {}
            () = broker.server_given_up() => {}
            () = soft.cancelled() => {}
        }
    }
}

/// Stops a service when dropped. Its task would otherwise keep its subscriptions, and with them the client.
struct StopOnDrop(Option<Service>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        // Stopping neither waits nor fails.
        self.0.take().and_then(|service| service.stop().now_or_never());
    }
}

/// Answers until the process stops or the client is gone.
async fn serve<S: DeadLetterStore>(client: Client, control: Arc<Control<S>>) {
    let (service, endpoints) = match subscribe(&client, &control).await {
        Ok(subscribed) => subscribed,
        Err(error) => {
            tracing::error!(error, "the control endpoints could not be started");
            return;
        }
    };
    let _service = StopOnDrop(Some(service));
    let answering = endpoints.into_iter().map(|(endpoint, requests)| answer_all(endpoint, requests, &control, &client));
    futures_util::future::join_all(answering).await;
}

async fn subscribe<S: DeadLetterStore>(
    client: &Client,
    control: &Control<S>,
) -> Result<(Service, Vec<(Endpoint, Requests)>), async_nats::Error> {
    let context = &control.context;
    let metadata = [("instance", context.instance.to_string()), ("build", context.build.to_owned())];
    let service = client
        .service_builder()
        .description(format!("Control of the service {}", context.name))
        .metadata(metadata.map(|(name, value)| (name.to_owned(), value)).into())
        .start(context.name, semantic(context.build))
        .await?;
    // For a minute or more, a cluster still routes a share of a queue group's requests to a server that is cut off. So the
    // replica's own group is a new one each time.
    let own_group = context.clock.draw_id();
    let mut endpoints = Vec::new();
    for &endpoint in Endpoint::ALL {
        if control.mesh.is_some() || !endpoint.needs_outbox() {
            let builder = service.endpoint_builder().name(endpoint.service_api_name());
            let builder = builder.queue_group(endpoint.queue_group(own_group));
            endpoints.push((endpoint, builder.add(endpoint.subject(context.name)).await?));
        }
    }
    Ok((service, endpoints))
}

/// Reduces a build to the semantic version that the NATS service API requires. The full build is in the metadata.
fn semantic(build: &str) -> String {
    let core = build.split(['-', '+']).next().unwrap_or_default();
    let numbers: Vec<Option<u64>> = core.split('.').map(|number| number.parse().ok()).collect();
    match numbers[..] {
        [Some(major), Some(minor), Some(patch)] => format!("{major}.{minor}.{patch}"),
        _ => "0.0.0".to_owned(),
    }
}

/// Answers one endpoint's requests in turn, so that a flood of them delays no other endpoint. The steps of a replay run
/// two at a time, which `meshctl explore --races` overlaps. Acts run several at a time, because each waits for the
/// relay.
async fn answer_all<S: DeadLetterStore>(
    endpoint: Endpoint,
    requests: Requests,
    control: &Arc<Control<S>>,
    client: &Client,
) {
    let lifecycle = &control.lifecycle;
    let at_once = match endpoint {
        Endpoint::Replay => 2,
        Endpoint::ActApply => APPLIES_AT_ONCE,
        _ => 1,
    };
    let answer = |request: Request| async move {
        let control = Arc::clone(control);
        let body = request.message.payload.clone();
        // This future is dropped with its client, and a transaction must not be dropped half-way.
        let answering = async move { control.context.links.bound(control.answer(endpoint, &body)).await };
        let answered = lifecycle.spawn("control request", answering).await;
        let answer = answered.unwrap_or_else(|error| Err(Refused::failed(&error)));
        respond(&request, answer.and_then(|answer| bounded(endpoint, answer, client))).await;
    };
    requests.take_until(lifecycle.soft().cancelled()).for_each_concurrent(at_once, answer).await;
}

/// Truncates a reply to fit `max_payload`. Replies about captures, replays and acts must be exact, so they fail.
fn bounded(endpoint: Endpoint, answer: Bytes, client: &Client) -> Result<Bytes, Refused> {
    let is_exact = matches!(endpoint, Endpoint::Capture | Endpoint::Replay | Endpoint::ActList | Endpoint::ActPreview);
    if is_exact && answer.len() > client.max_payload() {
        return Err(Refused::too_large(client.max_payload()));
    }
    fit(answer, client).map_err(Refused::too_large)
}

async fn respond(request: &Request, answer: Result<Bytes, Refused>) {
    let answer = answer.map_err(|refused| error::Error { status: line(&refused.to_string()), code: refused.code() });
    if let Err(error) = request.respond(answer).await {
        tracing::debug!(%error, "a control request could not be answered");
    }
}

#[cfg(test)]
mod tests;
