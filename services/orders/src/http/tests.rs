//! Tests the HTTP API of the orders service.

use std::collections::{BTreeMap, BTreeSet};

use events::{InventoryReserved, OrderCancelled, OrderCreated, StockLine};
use reqwest::{Response, StatusCode};
use sagamesh::clock::{Clock, System};
use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;
use serde_json::{Value, json};
use uuid::Uuid;

use super::openapi;
use crate::testing::{Caller, bed};

const CUSTOMER: &str = "00000000-0000-0000-0000-0000000000c0";

async fn served() -> (TestDatabase, TestBed, Caller) {
    let (database, mut bed) = bed().await;
    let caller = Caller::new(bed.router().unwrap()).await;
    (database, bed, caller)
}

fn draft() -> Value {
    json!({
        "customer_id": CUSTOMER,
        "currency": "EUR",
        "lines": [
            { "sku": "pot", "quantity": 1, "unit_price": 1999 },
            { "sku": "cup", "quantity": 3, "unit_price": 250 },
        ],
    })
}

async fn read(response: Response, status: StatusCode) -> Value {
    let got = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(got, status, "{text}");
    serde_json::from_str(&text).unwrap()
}

async fn place(caller: &Caller) -> Value {
    read(caller.request("POST", "/orders").json(&draft()).send().await.unwrap(), StatusCode::CREATED).await
}

fn id(order: &Value) -> &str {
    order["order_id"].as_str().unwrap()
}

#[tokio::test]
async fn a_placed_order_is_pending_readable_and_published() {
    let (_database, bed, caller) = served().await;
    let response = caller.request("POST", "/orders").json(&draft()).send().await.unwrap();
    let location = response.headers()["location"].to_str().unwrap().to_owned();
    let order = read(response, StatusCode::CREATED).await;
    assert_eq!(location, format!("/orders/{}", id(&order)));

    let mut rest = order.clone();
    let fields = rest.as_object_mut().unwrap();
    for field in ["order_id", "created_at", "updated_at"] {
        assert!(fields.remove(field).unwrap().is_string(), "{field}");
    }
    let mut expected = draft();
    for (field, value) in [("total", json!(2749)), ("status", json!("pending")), ("version", json!(1))] {
        expected[field] = value;
    }
    expected["cancel_reason"] = Value::Null;
    assert_eq!(rest, expected);
    assert_eq!(read(caller.request("GET", &location).send().await.unwrap(), StatusCode::OK).await, order);

    let events = bed.published::<OrderCreated>().await.unwrap();
    let [(metadata, event)] = &events[..] else { panic!("expected one event: {events:?}") };
    assert_eq!((event.order_id.to_string().as_str(), event.total.minor, event.lines.len()), (id(&order), 2749, 2));
    assert_eq!((metadata.correlation_id, metadata.causation_id, metadata.hops), (event.order_id, None, 0));
}

#[tokio::test]
async fn a_client_that_waits_gets_the_confirmed_order() {
    let (_database, bed, caller) = served().await;
    let waiting = tokio::spawn(caller.request("POST", "/orders").header("prefer", "wait=60").json(&draft()).send());
    let placed = || async { bed.published::<OrderCreated>().await.unwrap().pop().ok_or("none yet") };
    let (_, created) =
        sagamesh_testkit::wait::until("the order", std::time::Duration::from_secs(60), placed).await.unwrap();
    let lines = created.lines.into_iter().map(|line| StockLine { sku: line.sku, quantity: line.quantity }).collect();
    bed.deliver(&InventoryReserved { order_id: created.order_id, reservation_id: Uuid::from_u128(1), lines })
        .await
        .unwrap();

    let response = waiting.await.unwrap().unwrap();
    assert_eq!(response.headers()["preference-applied"], "wait=60");
    assert_eq!(response.headers()["location"], format!("/orders/{}", created.order_id));
    assert_eq!(read(response, StatusCode::CREATED).await["status"], "confirmed");
}

/// Every 2xx response leaves a row and a decodable event; every other response is a 4xx problem document.
#[tokio::test]
async fn any_request_body_succeeds_or_gets_a_client_error() {
    let (_database, bed, caller) = served().await;
    let mut placed = 0;
    for body in sagamesh_testkit::bodies::variations(&draft()) {
        let shown = String::from_utf8_lossy(&body).chars().take(300).collect::<String>();
        let request = caller.request("POST", "/orders").header("content-type", "application/json").body(body);
        let response = request.send().await.unwrap();
        let status = response.status();
        assert!(status == StatusCode::CREATED || status.is_client_error(), "{status}: {shown}");
        placed += usize::from(status.is_success());
        if status.is_client_error() {
            assert_eq!(response.headers()["content-type"], "application/problem+json", "{shown}");
        }
    }
    assert!(placed > 0);
    assert_eq!(bed.published::<OrderCreated>().await.unwrap().len(), placed);
}

#[tokio::test]
async fn a_repeated_key_places_one_order() {
    let (_database, bed, caller) = served().await;
    let key = System.draw_id().to_string();
    let send = |body: Value| caller.request("POST", "/orders").header("idempotency-key", &key).json(&body).send();
    let first = send(draft()).await.unwrap();
    assert!(!first.headers().contains_key("idempotency-replayed"));
    let second = send(draft()).await.unwrap();
    assert_eq!(second.headers()["idempotency-replayed"], "true");
    let first = read(first, StatusCode::CREATED).await;
    let second = read(second, StatusCode::CREATED).await;
    assert_eq!(first, second);
    let mut other = draft();
    other["lines"][0]["quantity"] = json!(2);
    read(send(other).await.unwrap(), StatusCode::UNPROCESSABLE_ENTITY).await;
    assert_eq!(bed.published::<OrderCreated>().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_wrong_draft_is_refused_field_by_field_and_leaves_nothing() {
    let (database, bed, caller) = served().await;
    let mut wrong = draft();
    wrong["currency"] = json!("eur");
    wrong["lines"][1]["quantity"] = json!(0);
    let problem = caller.request("POST", "/orders").json(&wrong).send().await.unwrap();
    assert_eq!(problem.headers()["content-type"], "application/problem+json");
    let problem = read(problem, StatusCode::UNPROCESSABLE_ENTITY).await;
    let fields: Vec<_> = problem["errors"].as_array().unwrap().iter().map(|error| &error["field"]).collect();
    assert_eq!(fields, ["currency", "lines[1].quantity"]);

    let cases = [
        (json!({ "customer_id": CUSTOMER, "currency": "EUR", "lines": [], "discount": 1 }), "discount"),
        (json!({ "customer_id": "me", "currency": "EUR", "lines": [] }), "customer_id"),
        (json!({ "customer_id": CUSTOMER, "currency": "EUR" }), "lines"),
    ];
    for (body, field) in cases {
        let response = caller.request("POST", "/orders").json(&body).send().await.unwrap();
        let problem = read(response, StatusCode::UNPROCESSABLE_ENTITY).await;
        assert_eq!(problem["errors"][0]["field"], field, "{problem}");
    }
    let rows: i64 = sqlx::query_scalar("select count(*) from orders").fetch_one(database.pool()).await.unwrap();
    assert_eq!((rows, bed.published::<OrderCreated>().await.unwrap().len()), (0, 0));
}

#[tokio::test]
async fn a_pending_order_is_cancelled_once() {
    let (_database, bed, caller) = served().await;
    let order = place(&caller).await;
    let path = format!("/orders/{}/cancel", id(&order));
    let cancelled = read(caller.request("POST", &path).send().await.unwrap(), StatusCode::OK).await;
    assert_eq!(cancelled["status"], "cancelled");
    assert_eq!((&cancelled["cancel_reason"], &cancelled["version"]), (&json!("customer"), &json!(2)));
    let again = read(caller.request("POST", &path).send().await.unwrap(), StatusCode::OK).await;
    assert_eq!(again, cancelled);

    let events = bed.published::<OrderCancelled>().await.unwrap();
    let [(metadata, event)] = &events[..] else { panic!("expected one event: {events:?}") };
    // A request has no causation id, but its event belongs to the order's flow.
    assert_eq!((metadata.correlation_id, metadata.causation_id, metadata.hops), (event.order_id, None, 0));
}

#[tokio::test]
async fn a_confirmed_order_cannot_be_cancelled() {
    let (database, bed, caller) = served().await;
    let order = place(&caller).await;
    sqlx::query("update orders set status = 'confirmed'").execute(database.pool()).await.unwrap();
    let path = format!("/orders/{}/cancel", id(&order));
    read(caller.request("POST", &path).send().await.unwrap(), StatusCode::CONFLICT).await;
    assert!(bed.published::<OrderCancelled>().await.unwrap().is_empty());
}

#[tokio::test]
async fn unknown_orders_and_malformed_requests_get_problem_documents() {
    let (_database, _bed, caller) = served().await;
    let nobody = Uuid::from_u128(404);
    for (method, path, status) in [
        ("GET", format!("/orders/{nobody}"), StatusCode::NOT_FOUND),
        ("POST", format!("/orders/{nobody}/cancel"), StatusCode::NOT_FOUND),
        ("GET", "/orders/17".to_owned(), StatusCode::BAD_REQUEST),
        ("GET", "/orders?status=shipped".to_owned(), StatusCode::UNPROCESSABLE_ENTITY),
        ("GET", "/orders?customer=me".to_owned(), StatusCode::UNPROCESSABLE_ENTITY),
        ("GET", "/orders?cursor=abc".to_owned(), StatusCode::UNPROCESSABLE_ENTITY),
        ("GET", "/orders?limit=0".to_owned(), StatusCode::UNPROCESSABLE_ENTITY),
    ] {
        let response = caller.request(method, &path).send().await.unwrap();
        assert_eq!(response.headers()["content-type"], "application/problem+json", "{path}");
        read(response, status).await;
    }
}

#[tokio::test]
async fn a_list_is_paged_newest_first() {
    let (_database, _bed, caller) = served().await;
    let mut placed = Vec::new();
    for _ in 0..3 {
        placed.insert(0, id(&place(&caller).await).to_owned());
    }
    // Ids from the same millisecond sort randomly, so expect id order rather than placement order.
    placed.sort_unstable_by(|a, b| b.cmp(a));
    let mut seen = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/orders?customer_id={CUSTOMER}&status=pending&limit=2{cursor}");
        let page = read(caller.request("GET", &path).send().await.unwrap(), StatusCode::OK).await;
        seen.extend(page["items"].as_array().unwrap().iter().map(|order| id(order).to_owned()));
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    assert_eq!(seen, placed);
}

#[tokio::test]
async fn the_openapi_document_lists_the_routes_and_nothing_else() {
    let (_database, _bed, caller) = served().await;
    let document = openapi();
    let paths = document["paths"].as_object().expect("the document has paths");
    let source = include_str!("../http.rs").split(".route(\"").skip(1);
    let routes: BTreeSet<&str> = source.filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(paths.keys().map(String::as_str).collect::<BTreeSet<_>>(), routes);
    for (path, operations) in paths {
        let documented: BTreeSet<_> =
            operations.as_object().unwrap().keys().map(|method| method.to_uppercase()).collect();
        // A 405 response lists the route's methods in its `Allow` header.
        let path = path.replace("{order_id}", CUSTOMER);
        let refused = caller.request("PATCH", &path).send().await.unwrap();
        assert_eq!(refused.status(), StatusCode::METHOD_NOT_ALLOWED);
        let allowed = refused.headers()["allow"].to_str().unwrap().split(',').filter(|method| *method != "HEAD");
        assert_eq!(documented, allowed.map(str::to_owned).collect(), "{path}");
    }
}

/// Covers a request body that times out, and an idempotency key that is in use or was used with another body.
#[test]
fn the_openapi_document_covers_repeated_and_incomplete_requests() {
    let document = openapi();
    for path in ["/orders", "/orders/{order_id}/cancel"] {
        let responses = document["paths"][path]["post"]["responses"].as_object().unwrap();
        for status in ["408", "409", "422"] {
            assert!(responses.contains_key(status), "{path} does not document {status}");
        }
    }
}

#[tokio::test]
async fn an_order_has_the_documented_fields() {
    let (_database, _bed, caller) = served().await;
    let order = place(&caller).await;
    let document = openapi();
    let schemas = &document["components"]["schemas"];
    for (shown, schema) in [(&order, "Order"), (&order["lines"][0], "Line")] {
        let fields: BTreeMap<_, _> = shown.as_object().unwrap().iter().collect();
        let documented: BTreeMap<_, _> = schemas[schema]["properties"].as_object().unwrap().iter().collect();
        assert!(fields.keys().eq(documented.keys()), "{schema}: {shown}");
    }
}

/// Schema attributes cannot refer to constants, so they repeat these values.
#[test]
fn the_openapi_document_has_the_limits_that_are_enforced() {
    let schemas = &openapi()["components"]["schemas"];
    assert_eq!(schemas["NewOrder"]["properties"]["lines"]["maxItems"], crate::domain::LINES_MAX);
    assert_eq!(schemas["NewLine"]["properties"]["quantity"]["maximum"], crate::domain::QUANTITY_MAX);
    assert_eq!(schemas["NewLine"]["properties"]["unit_price"]["maximum"], envelope::INTEGER_MAX);
}
