//! Requests with the same idempotency key have one effect and get the same reply.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use reqwest::{Response, StatusCode};
use sagamesh::clock::{Clock, System};
use serde_json::{Value, json};

use crate::shop::{KEY, Shop, problem};

const REPLAYED: &str = "idempotency-replayed";

async fn body(response: Response) -> Value {
    response.json().await.unwrap()
}

#[tokio::test]
async fn the_same_request_gets_the_same_reply_and_is_done_once() {
    let shop = Shop::open().await;
    let first = shop.add("/tallies/a", KEY).send().await.unwrap();
    assert_eq!((first.status(), first.headers().get(REPLAYED)), (StatusCode::CREATED, None));
    let location = first.headers()["location"].clone();
    let first = body(first).await;
    let second = shop.add("/tallies/a", KEY).send().await.unwrap();
    assert_eq!(second.status(), StatusCode::CREATED);
    assert_eq!(second.headers()[REPLAYED], "true");
    assert_eq!(second.headers()["location"], location);
    assert_eq!(second.headers()["content-type"], "application/json");
    assert_eq!(body(second).await, first);
    assert_eq!((shop.value("a").await, shop.published().await, shop.stored_replies().await), (1, 1, 1));
}

#[tokio::test]
async fn an_equivalent_encoding_counts_as_the_same_request() {
    let shop = Shop::open().await;
    shop.add("/tallies/a", KEY).send().await.unwrap();
    let respelt = shop.post("/tallies/%61").header("Idempotency-Key", format!("\"{KEY}\""));
    let respelt = respelt.header("content-type", "application/json; charset=utf-8").body("{\n  \"amount\" : 1 }");
    let response = respelt.send().await.unwrap();
    assert_eq!((response.status(), response.headers()[REPLAYED].as_bytes()), (StatusCode::CREATED, &b"true"[..]));
    assert_eq!(shop.value("a").await, 1);
}

#[tokio::test]
async fn a_key_cannot_be_used_for_two_requests() {
    let shop = Shop::open().await;
    shop.add("/tallies/a", KEY).send().await.unwrap();
    for (path, amount) in [("/tallies/a", 2), ("/tallies/b", 1), ("/tallies/a?draft=1", 1)] {
        let other = shop.post(path).header("idempotency-key", KEY).json(&json!({ "amount": amount }));
        let (status, problem) = problem(other).await;
        assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(problem["type"], "urn:mesh:problem:idempotency-key-reused");
        assert_eq!(problem["errors"][0]["field"], "Idempotency-Key");
    }
    assert_eq!((shop.value("a").await, shop.value("b").await), (1, 0));
    // Keys are scoped to an operation, so another operation may use the same key.
    shop.gate.open.add_permits(1);
    assert_eq!(shop.add("/slow/a", KEY).send().await.unwrap().status(), StatusCode::CREATED);
}

#[tokio::test]
async fn a_concurrent_repeat_gets_409_with_retry_after() {
    let shop = Shop::open().await;
    let first = tokio::spawn(shop.add("/slow/a", KEY).send());
    shop.gate.entered.notified().await;
    let second = shop.add("/slow/a", KEY).send().await.unwrap();
    assert_eq!((second.status(), &second.headers()["retry-after"]), (StatusCode::CONFLICT, &"1".parse().unwrap()));
    assert_eq!(body(second).await["type"], "urn:mesh:problem:request-in-progress");
    shop.gate.open.add_permits(2);
    let first = body(first.await.unwrap().unwrap()).await;
    let third = shop.add("/slow/a", KEY).send().await.unwrap();
    assert_eq!(third.headers()[REPLAYED], "true");
    assert_eq!(body(third).await, first);
    assert_eq!(shop.value("a").await, 1);
}

#[tokio::test]
async fn concurrent_requests_with_one_key_have_one_effect() {
    let shop = Shop::open().await;
    for _ in 0..10 {
        let key = System.draw_id().to_string();
        let responses = join_all((0..12).map(|_| shop.add("/tallies/a", &key).send())).await;
        let mut outcomes = BTreeMap::new();
        for response in responses {
            let response = response.unwrap();
            let replayed = response.headers().contains_key(REPLAYED);
            *outcomes.entry((response.status().as_u16(), replayed)).or_insert(0) += 1;
        }
        assert_eq!(outcomes.remove(&(201, false)), Some(1), "exactly one request executes: {outcomes:?}");
        outcomes.retain(|outcome, _| *outcome != (201, true) && *outcome != (409, false));
        assert_eq!(outcomes, BTreeMap::new());
    }
    assert_eq!((shop.value("a").await, shop.published().await), (10, 10));
}

#[tokio::test]
async fn without_a_key_every_request_has_an_effect() {
    let shop = Shop::open().await;
    for _ in 0..2 {
        let response = shop.post("/tallies/a").json(&json!({ "amount": 1 })).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::CREATED);
    }
    assert_eq!((shop.value("a").await, shop.published().await, shop.stored_replies().await), (2, 2, 0));
}

#[tokio::test]
async fn a_refused_request_leaves_nothing_and_may_be_tried_again() {
    let shop = Shop::open().await;
    for _ in 0..2 {
        let request = shop.post("/refuse/politely").header("idempotency-key", KEY);
        let (status, problem) = problem(request).await;
        assert_eq!((status, &problem["detail"]), (StatusCode::CONFLICT, &json!("the tally is closed")));
    }
    assert_eq!((shop.value("refused").await, shop.published().await, shop.stored_replies().await), (0, 0, 0));
}

#[tokio::test]
async fn an_invalid_body_claims_no_key() {
    let shop = Shop::open().await;
    let wrong = shop.post("/tallies/a").header("idempotency-key", KEY).json(&json!({ "amount": 1.5 }));
    let (status, problem) = problem(wrong).await;
    assert_eq!((status, &problem["errors"][0]["field"]), (StatusCode::UNPROCESSABLE_ENTITY, &json!("amount")));
    assert_eq!(shop.add("/tallies/a", KEY).send().await.unwrap().status(), StatusCode::CREATED);
}

/// Sends a request with secrets, and returns its status, whether it was replayed, and its body.
async fn sign_up(shop: &Shop, tally: &str, key: &str, headers: &[(&str, &str)], password: &str) -> (u16, bool, Value) {
    let doors = r#"{"1": null, "2": {"code": "hush-1"}}"#;
    let json = format!(r#"{{"doors": {doors}, "password": "{password}", "answer": "hush-2", "price": 1.10}}"#);
    let request = shop.post(&format!("/accounts/{tally}")).header("content-type", "application/json").body(json);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = request.header("idempotency-key", key).send().await.unwrap();
    (response.status().as_u16(), response.headers().contains_key(REPLAYED), body(response).await)
}

#[tokio::test]
async fn a_key_belongs_to_its_caller_and_no_secret_is_stored() {
    const DONE: (u16, bool) = (201, false);
    const REPEATED: (u16, bool) = (201, true);
    const REUSED: (u16, bool) = (422, false);
    const WITHHELD: (u16, bool) = (409, false);
    let shop = Shop::open().await;
    let token = ("authorization", "Bearer hush-3");
    let other_token = ("authorization", "Bearer hush-4");
    let ada = ("x-login", "ada");
    for (key, headers, password, expected) in [
        (KEY, vec![token], "hush-5", DONE),
        (KEY, vec![other_token, ("cookie", "session=1"), ("x-shop", "other")], "hush-5", REPEATED),
        (KEY, vec![token], "hush-6", REUSED),
        ("unnamed", vec![token], "hush-5", DONE),
        ("unnamed", vec![token], "hush-5", WITHHELD),
        ("unnamed", vec![token, ada], "hush-5", WITHHELD),
        ("k", vec![token, ada], "hush-5", DONE),
        ("k", vec![other_token, ada, ("x-shop", "other")], "hush-5", REPEATED),
        ("k", vec![token, ada], "hush-6", REUSED),
        ("k", vec![token], "hush-5", WITHHELD),
    ] {
        let (status, is_replayed, body) = sign_up(&shop, "a", key, &headers, password).await;
        assert_eq!((status, is_replayed), expected, "{key} {headers:?} {password}");
        assert_eq!(body["type"] == "urn:mesh:problem:reply-withheld", expected == WITHHELD);
    }
    let users = ["bob", "cyd", "dan", "eve"].map(|user| [("x-login", user)]);
    for (status, is_replayed, _) in join_all(users.iter().map(|user| sign_up(&shop, "a", "k", user, "hush-5"))).await {
        assert_eq!((status, is_replayed), DONE);
    }
    assert_eq!(shop.value("a").await, 7);

    let key = System.draw_id().to_string();
    for is_replayed in [false, true] {
        let expected = (200, is_replayed, json!({ "api_key": "hush-key" }));
        assert_eq!(sign_up(&shop, "vault", &key, &[], "hush-5").await, expected);
    }
    assert_eq!(shop.value("vault").await, 1);
    let stored = "select concat((select string_agg(request, '') from mesh.request),
                                (select string_agg(headers, '') from mesh.outbox),
                                (select string_agg(concat(i, encode(body || encrypted_reply, 'escape')), '') from mesh.idempotency i))";
    let stored: String = sqlx::query_scalar(stored).fetch_one(shop.bed.pool()).await.unwrap();
    assert!(!stored.contains("hush") && !stored.contains(&key) && stored.contains(r#""price":1.10"#), "{stored}");
}
