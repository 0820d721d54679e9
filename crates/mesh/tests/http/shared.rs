//! Requests that share a transaction get the same replies as they would alone.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use reqwest::{RequestBuilder, StatusCode};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use crate::shop::{PATIENCE, Shop};

/// The idempotency key with this number. It has the form of a random UUID, so a repeat gets its reply.
fn key(n: u32) -> String {
    format!("00000000-0000-4000-8000-{n:012}")
}

/// Sends all requests concurrently. Returns each status and body.
async fn at_once(requests: impl Iterator<Item = RequestBuilder>) -> Vec<(StatusCode, Value)> {
    let answer = async |request: RequestBuilder| {
        let response = request.send().await.unwrap();
        (response.status(), response.json().await.unwrap())
    };
    join_all(requests.map(answer)).await
}

/// Forty requests, each with a tally and a key of its own.
fn burst(shop: &Shop) -> impl Iterator<Item = RequestBuilder> {
    (0..40).map(|n| shop.add(&format!("/together/t{n}"), &key(n)))
}

/// Sends a [`burst`] to a new shop until some requests share a commit. Whether they do depends on when they arrive.
async fn shared_burst() -> (Shop, Vec<(StatusCode, Value)>) {
    let shared = wait::until("a shared commit", PATIENCE, || async {
        let shop = Shop::open().await;
        let answers = at_once(burst(&shop)).await;
        assert!(answers.iter().all(|(status, _)| *status == StatusCode::CREATED), "{answers:?}");
        let commits = sqlx::query_scalar("select count(distinct xmin::text) from tally").fetch_one(shop.bed.pool());
        let commits: i64 = commits.await.unwrap();
        if commits < 40 { Ok((shop, answers)) } else { Err("each had its own") }
    });
    shared.await.unwrap()
}

#[tokio::test]
async fn requests_share_commits_and_each_has_its_own_event_and_stored_reply() {
    let (shop, answers) = shared_burst().await;
    let ids: HashSet<String> = answers.iter().map(|(_, body)| body["change_id"].to_string()).collect();
    assert_eq!((ids.len(), shop.published().await, shop.stored_replies().await), (40, 40, 40));

    assert_eq!(at_once(burst(&shop)).await, answers, "repeats get the first replies");
    assert_eq!(shop.published().await, 40);
}

#[tokio::test]
async fn a_local_setting_ends_with_its_request() {
    let note = "alter table tally add found text default nullif(current_setting('app.tenant', true), ''),
                                  add tenant text default set_config('app.tenant', 'mine', true)";
    let shop = Shop::open().await;
    sqlx::raw_sql(note).execute(shop.bed.pool()).await.unwrap();
    at_once(burst(&shop)).await;
    let counts = sqlx::query_as("select count(tenant), count(found) from tally");
    let counts: (i64, i64) = counts.fetch_one(shop.bed.pool()).await.unwrap();
    assert_eq!(counts, (40, 0), "requests, and those that found a tenant");
}

#[tokio::test]
async fn one_key_has_one_effect_within_a_shared_transaction() {
    let shop = Shop::open().await;
    let answers = at_once((0..40).map(|n| shop.add("/together/a", &key(n / 4)))).await;
    let is_expected = |status| [StatusCode::CREATED, StatusCode::CONFLICT].contains(status);
    assert!(answers.iter().all(|(status, _)| is_expected(status)), "{answers:?}");
    for n in 0..10 {
        shop.add("/together/a", &key(n)).send().await.unwrap().error_for_status().unwrap();
    }
    assert_eq!((shop.value("a").await, shop.published().await), (10, 10));
}

#[tokio::test]
async fn a_refused_request_rolls_back_and_the_rest_of_its_batch_commits_once() {
    let shop = Shop::open().await;
    let name = |n| if n % 8 == 7 { "closed" } else { "a" };
    let request = |n| shop.post(&format!("/together/{}", name(n))).json(&json!({ "amount": 1 }));
    for (n, (status, _)) in (0..).zip(at_once((0..40).map(request)).await) {
        assert_eq!(status, if name(n) == "closed" { StatusCode::CONFLICT } else { StatusCode::CREATED });
    }
    assert_eq!((shop.value("a").await, shop.value("closed").await, shop.published().await), (35, 0, 35));
}

#[tokio::test]
async fn a_request_that_is_refused_before_its_first_statement_leaves_its_batch() {
    let shared = wait::until("a shared commit", PATIENCE, || async {
        let shop = Shop::open().await;
        let name = |n| if n % 4 == 1 { "unknown".to_owned() } else { format!("t{n}") };
        let answers = at_once((0..40).map(|n| shop.add(&format!("/together/{}", name(n)), &key(n)))).await;
        for (n, (status, _)) in (0..).zip(answers) {
            assert_eq!(status, if n % 4 == 1 { StatusCode::NOT_FOUND } else { StatusCode::CREATED });
        }
        assert_eq!(shop.runs.load(Ordering::Relaxed), 40, "nothing runs again");
        assert_eq!((shop.published().await, shop.stored_replies().await), (30, 30));
        // Of any four neighbours, one is refused.
        let largest = sqlx::query_scalar("select count(*) from tally group by xmin::text order by 1 desc limit 1");
        let largest: i64 = largest.fetch_one(shop.bed.pool()).await.unwrap();
        if largest > 3 { Ok(()) } else { Err(largest) }
    });
    shared.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferred_write_that_fails_refuses_its_own_request_only() {
    let shop = Shop::open().await;
    shop.add("/together/a", "first").send().await.unwrap().error_for_status().unwrap();
    let name = |n| if n == 27 { "unknown" } else { "a" };
    for round in ["k", "l"] {
        let request = |n| shop.add(&format!("/deferred/{}", name(n)), &format!("{round}-{n}"));
        for (n, (status, _)) in (0..).zip(at_once((0..40).map(request)).await) {
            assert_eq!(status, if n == 27 { StatusCode::NOT_FOUND } else { StatusCode::ACCEPTED });
        }
    }
    assert_eq!((shop.value("a").await, shop.stored_replies().await), (79, 79));
}
