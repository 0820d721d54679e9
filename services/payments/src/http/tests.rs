//! Tests the HTTP API of the payments service.

use std::collections::BTreeSet;

use reqwest::{Response, StatusCode};
use sagamesh::clock::{Clock, System};
use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::openapi;
use crate::domain::{Bill, Charge};
use crate::ledger;
use crate::testing::{Caller, bed, euros};

const CUSTOMER: Uuid = Uuid::from_u128(0xc0);

async fn served() -> (TestDatabase, TestBed, Caller) {
    let (database, mut bed) = bed().await;
    let caller = Caller::new(bed.router().unwrap()).await;
    (database, bed, caller)
}

async fn read(response: Response, status: StatusCode) -> Value {
    let got = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(got, status, "{text}");
    serde_json::from_str(&text).unwrap()
}

async fn post(caller: &Caller, path: &str, body: Value, status: StatusCode) -> Value {
    read(caller.request("POST", path).json(&body).send().await.unwrap(), status).await
}

async fn get(caller: &Caller, path: &str, status: StatusCode) -> Value {
    read(caller.request("GET", path).send().await.unwrap(), status).await
}

async fn open(caller: &Caller) -> Value {
    post(caller, "/accounts", json!({ "customer_id": CUSTOMER, "currency": "EUR" }), StatusCode::CREATED).await
}

fn deposits() -> String {
    format!("/accounts/{CUSTOMER}/deposits")
}

/// Every request succeeds or gets a 4xx response.
#[tokio::test]
async fn any_request_body_succeeds_or_gets_a_client_error() {
    let (_database, _bed, caller) = served().await;
    open(&caller).await;
    let mut done = 0;
    for (path, good) in [
        ("/accounts".to_owned(), json!({ "customer_id": Uuid::from_u128(0xc1), "currency": "EUR" })),
        (deposits(), json!({ "amount": 500 })),
    ] {
        for body in sagamesh_testkit::bodies::variations(&good) {
            let shown = String::from_utf8_lossy(&body).chars().take(300).collect::<String>();
            let request = caller.request("POST", &path).header("content-type", "application/json").body(body);
            let status = request.send().await.unwrap().status();
            assert!(status.is_success() || status.is_client_error(), "{path} {status}: {shown}");
            done += usize::from(status.is_success());
        }
    }
    assert!(done > 1);
    // The balance stays within the integers that every JSON parser reads exactly.
    let balance = get(&caller, &format!("/accounts/{CUSTOMER}"), StatusCode::OK).await["balance"].as_i64();
    assert!(balance.is_some_and(|balance| (1..=envelope::INTEGER_MAX).contains(&balance)), "{balance:?}");
}

#[tokio::test]
async fn an_account_is_opened_once_and_readable_at_its_location() {
    let (_database, _bed, caller) = served().await;
    let body = json!({ "customer_id": CUSTOMER, "currency": "EUR" });
    let response = caller.request("POST", "/accounts").json(&body).send().await.unwrap();
    let location = response.headers()["location"].to_str().unwrap().to_owned();
    let account = read(response, StatusCode::CREATED).await;
    assert_eq!(account, json!({ "customer_id": CUSTOMER, "currency": "EUR", "balance": 0, "version": 1 }));
    assert_eq!(get(&caller, &location, StatusCode::OK).await, account);
    for currency in ["EUR", "USD"] {
        let again = json!({ "customer_id": CUSTOMER, "currency": currency });
        post(&caller, "/accounts", again, StatusCode::CONFLICT).await;
    }
}

#[tokio::test]
async fn deposits_add_up_and_their_key_counts_once() {
    let (_database, _bed, caller) = served().await;
    open(&caller).await;
    assert_eq!(post(&caller, &deposits(), json!({ "amount": 500 }), StatusCode::OK).await["balance"], 500);
    let key = System.draw_id().to_string();
    for _ in 0..3 {
        let request =
            caller.request("POST", &deposits()).header("idempotency-key", &key).json(&json!({ "amount": 250 }));
        assert_eq!(read(request.send().await.unwrap(), StatusCode::OK).await["balance"], 750);
    }
    let account = get(&caller, &format!("/accounts/{CUSTOMER}"), StatusCode::OK).await;
    assert_eq!(account, json!({ "customer_id": CUSTOMER, "currency": "EUR", "balance": 750, "version": 3 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_are_serialised() {
    let (_database, _bed, caller) = served().await;
    let body = json!({ "customer_id": CUSTOMER, "currency": "EUR" });
    let mut opening = JoinSet::new();
    for _ in 0..8 {
        opening.spawn(caller.request("POST", "/accounts").json(&body).send());
    }
    let mut statuses: Vec<_> =
        opening.join_all().await.into_iter().map(|sent| sent.unwrap().status().as_u16()).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 409, 409, 409, 409, 409, 409, 409]);

    let mut paying = JoinSet::new();
    for n in 0..16 {
        let request = caller.request("POST", &deposits()).header("idempotency-key", format!("d{n}"));
        paying.spawn(request.json(&json!({ "amount": 10 })).send());
    }
    assert!(paying.join_all().await.into_iter().all(|sent| sent.unwrap().status() == StatusCode::OK));
    let account = get(&caller, &format!("/accounts/{CUSTOMER}"), StatusCode::OK).await;
    assert_eq!((&account["balance"], &account["version"]), (&json!(160), &json!(17)));
}

#[tokio::test]
async fn an_invalid_request_is_refused_and_names_the_field() {
    let (_database, _bed, caller) = served().await;
    let nobody = Uuid::from_u128(404);
    get(&caller, &format!("/accounts/{nobody}"), StatusCode::NOT_FOUND).await;
    get(&caller, &format!("/accounts/{nobody}/entries"), StatusCode::NOT_FOUND).await;
    post(&caller, &format!("/accounts/{nobody}/deposits"), json!({ "amount": 1 }), StatusCode::NOT_FOUND).await;
    get(&caller, "/accounts/me", StatusCode::BAD_REQUEST).await;
    open(&caller).await;
    let cases = [
        ("/accounts".to_owned(), json!({ "customer_id": nobody, "currency": "EURO" }), "currency"),
        ("/accounts".to_owned(), json!({ "customer_id": nobody, "currency": "ZZZ" }), "currency"),
        ("/accounts".to_owned(), json!({ "customer_id": Uuid::nil(), "currency": "EUR" }), "customer_id"),
        ("/accounts".to_owned(), json!({ "customer_id": nobody, "currency": "EUR", "balance": 5 }), "balance"),
        (deposits(), json!({ "amount": 0 }), "amount"),
        (deposits(), json!({ "amount": -5 }), "amount"),
        (deposits(), json!({ "amount": 0.5 }), "amount"),
        (deposits(), json!({}), "amount"),
    ];
    for (path, body, field) in cases {
        let problem = post(&caller, &path, body.clone(), StatusCode::UNPROCESSABLE_ENTITY).await;
        assert_eq!(problem["errors"][0]["field"], field, "{body}: {problem}");
    }
}

#[tokio::test]
async fn entries_are_paged_oldest_first_and_add_up_to_the_balance() {
    let (database, _bed, caller) = served().await;
    open(&caller).await;
    post(&caller, &deposits(), json!({ "amount": 5_000 }), StatusCode::OK).await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    let charge = Charge { payment_id: Uuid::from_u128(1), bill: Bill::new(CUSTOMER, euros(1_999)).unwrap() };
    let account = ledger::load(&mut *connection, CUSTOMER).await.unwrap().unwrap();
    let entry = account.charge(Uuid::from_u128(2), &charge).unwrap();
    let account = ledger::append(&mut *connection, CUSTOMER, Some(account), &entry).await.unwrap();
    let entry = charge.refund(Uuid::from_u128(2), Uuid::from_u128(3));
    ledger::append(&mut *connection, CUSTOMER, Some(account), &entry).await.unwrap();

    let mut entries = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = get(&caller, &format!("/accounts/{CUSTOMER}/entries?limit=3{cursor}"), StatusCode::OK).await;
        entries.extend(page["items"].as_array().unwrap().iter().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    let shown: Vec<_> =
        entries.iter().map(|entry| (entry["kind"].as_str().unwrap(), entry["amount"].as_i64().unwrap())).collect();
    assert_eq!(shown, [("opened", 0), ("deposited", 5_000), ("charged", -1_999), ("refunded", 1_999)]);
    let ids = |n| json!(Uuid::from_u128(n));
    assert_eq!(
        (&entries[3]["order_id"], &entries[3]["payment_id"], &entries[3]["refund_id"]),
        (&ids(2), &ids(1), &ids(3))
    );
    assert_eq!(entries[1]["order_id"], Value::Null);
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
        let path = path.replace("{customer_id}", &CUSTOMER.to_string());
        let refused = caller.request("PATCH", &path).send().await.unwrap();
        assert_eq!(refused.status(), StatusCode::METHOD_NOT_ALLOWED);
        let allowed = refused.headers()["allow"].to_str().unwrap().split(',').filter(|method| *method != "HEAD");
        assert_eq!(documented, allowed.map(str::to_owned).collect(), "{path}");
    }
}

#[tokio::test]
async fn accounts_and_entries_have_the_documented_fields() {
    let (_database, _bed, caller) = served().await;
    let account = open(&caller).await;
    let entries = get(&caller, &format!("/accounts/{CUSTOMER}/entries"), StatusCode::OK).await;
    let document = openapi();
    for (shown, schema) in [(&account, "Account"), (&entries["items"][0], "Entry"), (&entries, "EntryPage")] {
        let fields: BTreeSet<_> = shown.as_object().unwrap().keys().collect();
        let documented = document["components"]["schemas"][schema]["properties"].as_object().unwrap();
        assert_eq!(fields, documented.keys().collect(), "{schema}: {shown}");
    }
}

#[tokio::test]
async fn with_a_token_only_its_holder_opens_accounts_and_deposits() {
    const TOKEN: &str = "0123456789abcdef";
    let routes = super::guarded_routes(&sagamesh::http::BearerToken::new("PAYMENTS_API_TOKEN", Some(TOKEN)));
    let database = crate::testing::database().await;
    let service = sagamesh::Service::new("payments", "test", sqlx::migrate!()).routes(routes);
    let mut bed = TestBed::new(service, database.pool().clone());
    let caller = Caller::new(bed.router().unwrap()).await;
    for (method, path, body) in [
        ("POST", "/accounts".to_owned(), json!({ "customer_id": CUSTOMER, "currency": "EUR" })),
        ("POST", deposits(), json!({ "amount": 500 })),
    ] {
        let request = || caller.request(method, &path).json(&body);
        for refused in [request(), request().bearer_auth("fedcba9876543210")] {
            let refused = refused.send().await.unwrap();
            assert_eq!(refused.headers()["www-authenticate"], "Bearer");
            assert_eq!(read(refused, StatusCode::UNAUTHORIZED).await["type"], "urn:mesh:problem:unauthorized");
        }
        assert!(request().bearer_auth(TOKEN).send().await.unwrap().status().is_success(), "{path}");
    }
    let shown =
        read(caller.request("GET", &format!("/accounts/{CUSTOMER}")).send().await.unwrap(), StatusCode::OK).await;
    assert_eq!(shown["balance"], 500, "reading takes no token, and what was refused had no effect");
}
