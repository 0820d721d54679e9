//! Live updates as server-sent events.
//!
//! An event only signals a change, and the client then fetches the data that it shows. Each connection begins with such an
//! event, so a client that reconnects has missed nothing and the server keeps no history.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use envelope::ids;
use futures_util::{StreamExt, stream};
use tokio::sync::broadcast::Receiver;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::error::Error;
use crate::query::parameter;
use crate::state::{Changed, Observer};

const STATUS_EVERY: Duration = Duration::from_secs(1);
const CHANGE_EVERY: Duration = Duration::from_millis(250);

struct Listener {
    observer: Observer,
    changes: Receiver<Changed>,
    flow: Option<Uuid>,
    has_changed: bool,
    next_change: Instant,
    next_status: Instant,
}

/// Follows changes
///
/// `status` comes every second. `change` comes once at the start, and then at most four times a second when a flow's
/// events, state or cause have changed. The data of both is a `Status`.
#[utoipa::path(get, path = "/live",
    params(("flow" = Option<String>, Query, description = "Report only the changes of this flow, by id or key")),
    responses((status = OK, description = "Server-sent events", content_type = "text/event-stream", body = String)))]
pub(super) async fn live(
    State(observer): State<Observer>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse, Error> {
    let flow = parameter(&query.unwrap_or_default(), "flow")?.map(|name| ids::flow(&name));
    let changes = observer.changes.subscribe();
    let shutdown = observer.shutdown.clone();
    let now = Instant::now();
    let listener = Listener { observer, changes, flow, has_changed: true, next_change: now, next_status: now };
    let events = stream::unfold(listener, |mut listener| async move {
        let event = Event::default().event(listener.next().await).json_data(listener.observer.status()).ok()?;
        Some((Ok::<_, Infallible>(event), listener))
    });
    // nginx would otherwise hold the events back in its buffer.
    Ok(([("x-accel-buffering", "no")], Sse::new(events.take_until(shutdown.cancelled_owned()))))
}

impl Listener {
    /// Waits until an event is due, and returns its name.
    async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                () = sleep_until(self.next_change), if self.has_changed => {
                    self.has_changed = false;
                    self.next_change = Instant::now() + CHANGE_EVERY;
                    return "change";
                }
                () = sleep_until(self.next_status) => {
                    self.next_status = Instant::now() + STATUS_EVERY;
                    return "status";
                }
                changed = self.changes.recv() => {
                    self.has_changed |= match (changed, self.flow) {
                        (Ok(Changed::Flows(flows)), Some(flow)) => flows.iter().any(|changed| ids::namesakes(flow).contains(changed)),
                        // Also when notifications were missed.
                        _ => true,
                    };
                }
            }
        }
    }
}
