//! The HTML pages. Each renders what the JSON API returns, so a page can show nothing that its caller may not read.

mod act;
mod address;
mod dead;
mod format;
mod graph;
mod page;
mod plot;
mod subscriber;
mod timeline;
mod web;

use axum::Router;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use minijinja::context;
use minijinja::value::Serde;
use serde::Deserialize;

use crate::query::{Version, cursor_at};
use crate::{FlowFilter, Observer, Paging};
use address::Address;
use page::{Failure, Page};

pub(crate) fn router(observer: Observer) -> Router {
    Router::new()
        .route("/", get(overview))
        .route("/flows", get(flows))
        .route("/flows/{id}", get(flow))
        .route("/search", get(search))
        .route("/events", get(events))
        .route("/events/{event}", get(event))
        .route("/graph", get(graph))
        .route("/services", get(services))
        .merge(act::routes())
        .merge(dead::routes())
        .merge(subscriber::routes())
        .route("/assets/{name}", get(web::asset))
        .fallback(unknown)
        .with_state(observer)
}

async fn overview(State(observer): State<Observer>, page: Page) -> Response {
    page.show("overview.html", async {
        let summary = observer.overview().await?;
        let minutes = &summary.minutes;
        let rate = plot::rate(minutes);
        let latency = plot::latency(minutes);
        Ok(context! { summary => Serde(&summary), rate => Serde(rate), latency => Serde(latency) })
    })
    .await
}

/// With `pinned`, the script asks for a first page again from the row on that it shows first. Newer flows are then only
/// offered, so that no row moves away under the pointer.
async fn flows(State(observer): State<Observer>, page: Page, RawQuery(query): RawQuery) -> Response {
    let mut address = Address::read(query.as_deref(), FlowFilter::PARAMETERS);
    let mut is_pinned = address.ignored.remove("pinned");
    page.show("flows.html", async {
        let mut list = observer.flow_list(&page.caller, &FlowFilter::parse(&address.query())?).await?;
        if is_pinned {
            address.remove("cursor");
            if list.flows.is_empty() {
                is_pinned = false;
                list = observer.flow_list(&page.caller, &FlowFilter::parse(&address.query())?).await?;
            }
        }
        let pin = list.flows.first().map(cursor_at);
        Ok(context! { list => Serde(list), pin, is_pinned, ..address.context() })
    })
    .await
}

async fn flow(
    State(observer): State<Observer>,
    page: Page,
    id: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
) -> Response {
    let Path(id) = match id {
        Ok(id) => id,
        Err(rejection) => return page.fail(rejection.into()),
    };
    let paging = match Paging::parse(&query.unwrap_or_default()) {
        Ok(paging) => paging,
        Err(error) => return page.fail(error.into()),
    };
    let limit = paging.limit;
    match observer.timeline_in(Version::Newest, &page.caller, &id, &paging).await {
        Ok(found) => {
            let timeline = timeline::draw(&found);
            let content = context! { detail => Serde(&found), timeline => Serde(timeline), limit => Serde(limit) };
            page.render(StatusCode::OK, "flow.html", content)
        }
        Err(error) if error.status() == StatusCode::NOT_FOUND => no_flow(&page, &id),
        // The key has started several flows.
        Err(error) if error.status() == StatusCode::CONFLICT => find(&observer, &page, &id).await,
        Err(error) => page.fail(error.into()),
    }
}

#[derive(Deserialize)]
struct Search {
    #[serde(default)]
    q: String,
}

async fn search(
    State(observer): State<Observer>,
    page: Page,
    search: Result<Query<Search>, QueryRejection>,
) -> Response {
    let text = match &search {
        Ok(search) => search.q.trim(),
        Err(rejection) => return page.fail(Failure::bad_request(rejection.body_text())),
    };
    if text.is_empty() {
        return page.redirect("/flows");
    }
    find(&observer, &page, text).await
}

/// Leads to the flow that a text names, or lists them if there are several.
async fn find(observer: &Observer, page: &Page, text: &str) -> Response {
    let matches = match observer.lookup(&page.caller, text).await {
        Ok(found) => found.matches,
        Err(error) => return page.fail(error.into()),
    };
    match matches.as_slice() {
        [] => no_flow(page, text),
        [only] => {
            let event = text.parse::<uuid::Uuid>().ok().filter(|_| only.matched == "event");
            let anchor = event.map(|id| format!("?event={id}#event-{id}")).unwrap_or_default();
            page.redirect(&format!("/flows/{}{anchor}", only.flow.flow_id))
        }
        _ => page.render(StatusCode::OK, "search.html", context! { q => text, matches => Serde(&matches) }),
    }
}

fn no_flow(page: &Page, text: &str) -> Response {
    page.render(StatusCode::NOT_FOUND, "no_flow.html", context! { q => text })
}

async fn events(State(observer): State<Observer>, page: Page) -> Response {
    page.show("events.html", async {
        let declared = observer.declared_events().await?;
        Ok(context! { events => Serde(declared.events) })
    })
    .await
}

async fn event(State(observer): State<Observer>, page: Page, name: Result<Path<String>, PathRejection>) -> Response {
    page.show("event.html", async {
        let Path(name) = name?;
        let declared = observer.declared_event(&name).await?;
        Ok(context! { event => Serde(declared) })
    })
    .await
}

async fn graph(State(observer): State<Observer>, page: Page) -> Response {
    page.show("graph.html", async {
        let graph = observer.graph().await?;
        // The layout of a large graph takes long enough to hold up other requests.
        let drawn = tokio::task::spawn_blocking(move || {
            let drawing = graph::draw(&graph);
            context! { graph => Serde(&graph), drawing => Serde(drawing) }
        });
        drawn.await.map_err(|error| Failure::internal(format!("the graph could not be laid out: {error}")))
    })
    .await
}

async fn services(State(observer): State<Observer>, page: Page) -> Response {
    let services = observer.services_with_pauses().await.services;
    page.render(StatusCode::OK, "services.html", context! { services => Serde(services) })
}

async fn unknown(page: Page) -> Response {
    page.fail(Failure::new(StatusCode::NOT_FOUND, "there is no page at this address".to_owned()))
}
