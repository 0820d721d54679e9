//! An operation applies once, to exactly the previewed set of dead letters.

use serde_json::json;
use uuid::Uuid;

use crate::fixtures::fault::Fault;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id, on_both_stores};
use crate::world::execute;

on_both_stores!(
    a_token_is_valid_only_for_the_previewed_set,
    a_retry_after_the_preview_invalidates_the_token,
    a_repeated_operation_request_runs_once,
    a_dead_letter_is_redriven_once_after_its_inbox_entry_has_expired,
    the_list_is_paged_and_an_invalid_request_is_explained,
);

async fn a_token_is_valid_only_for_the_previewed_set(store: Store<'_>) {
    let fault = Fault::new();
    let running = store.run_until_dead_lettered(&fault.rejecting(), &[(1, 1), (2, 1), (3, 1)], 3).await;
    let operator = store.operator().await;
    let shown = operator.preview("redrive", json!({})).await;
    let stale = operator.preview("redrive", json!({})).await;
    // These later dead letters match the filter, but were not previewed.
    store.deliver(&[(4, 1), (5, 1)]).await;
    fault.fix();
    operator.ask("dead.redrive", Operator::order(&shown, 1)).await;
    assert_eq!(operator.until_ended(1).await["outcomes"], json!({ "redriven": 3 }));
    assert_eq!(store.left().await, 2);

    let (code, why) = operator.refusal("dead.redrive", Operator::order(&stale, 2)).await;
    assert_eq!((code.as_str(), why.contains("the set has changed")), ("409", true), "{why}");
    let (code, why) = operator.refusal("dead.redrive", Operator::order(&shown, 3)).await;
    assert_eq!((code.as_str(), why.contains("token")), ("409", true), "used up: {why}");
    let discard = operator.preview("discard", json!({})).await;
    let (code, _) = operator.refusal("dead.redrive", Operator::order(&discard, 4)).await;
    assert_eq!(code, "409", "previewed for another action");
    let expected = match store {
        Store::Postgres(world) => {
            execute(world.pool(), "update mesh.operation_preview set expires_at = now() - interval '1 s'").await;
            "expired"
        }
        // The server removes an expired token.
        Store::Buckets(world) => {
            let key = format!("preview.{}", discard["token"].as_str().unwrap());
            assert_eq!(world.time_to_live("dead_probe", &key).await.as_deref(), Some("900s"));
            world.purge("dead_probe", &key).await;
            "ask for a preview"
        }
    };
    let (code, why) = operator.refusal("dead.discard", Operator::order(&discard, 5)).await;
    assert_eq!((code.as_str(), why.contains(expected)), ("409", true), "{why}");
    let (code, _) = operator.refusal("operation.show", json!({ "operation_id": Uuid::from_u128(2) })).await;
    assert_eq!(code, "404", "a refused operation is not recorded");
    assert_eq!(operator.letters(json!({ "state": "dead" })).await.len(), 2);
    running.stop().await;
}

/// A dead letter that has failed again since the preview counts as changed, although it keeps its id.
async fn a_retry_after_the_preview_invalidates_the_token(store: Store<'_>) {
    let running = store.run_until_dead_lettered(&Fault::new().rejecting(), &[(1, 1)], 1).await;
    let operator = store.operator().await;
    let id = operator.letters(json!({})).await[0]["id"].clone();
    let redrive = operator.preview("redrive", json!({ "ids": [id] })).await;
    let discard = operator.preview("discard", json!({ "ids": [id] })).await;
    operator.redrive(json!({}), 1).await;
    assert_eq!(operator.letters(json!({})).await[0]["id"], id, "it keeps its number");
    for (endpoint, preview, operation) in [("dead.redrive", redrive, 2), ("dead.discard", discard, 3)] {
        let (code, why) = operator.refusal(endpoint, Operator::order(&preview, operation)).await;
        assert_eq!((code.as_str(), why.contains("the set has changed")), ("409", true), "{endpoint}: {why}");
    }
    assert_eq!(operator.letters(json!({})).await.len(), 1);
    running.stop().await;
}

async fn a_repeated_operation_request_runs_once(store: Store<'_>) {
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (2, 1)], 2).await;
    let operator = store.operator().await;
    let first = operator.preview("redrive", json!({ "key": Uuid::from_u128(1) })).await;
    let second = operator.preview("redrive", json!({ "key": Uuid::from_u128(2) })).await;
    fault.fix();
    let request = Operator::order(&first, 1);
    operator.ask("dead.redrive", request.clone()).await;
    operator.until_ended(1).await;
    let again = operator.ask("dead.redrive", request).await;
    assert_eq!((&again["state"], &again["outcomes"]), (&json!("finished"), &json!({ "redriven": 1 })), "{again}");
    let (code, why) = operator.refusal("dead.redrive", Operator::order(&second, 1)).await;
    assert_eq!((code.as_str(), why.contains("another request")), ("409", true), "{why}");
    assert_eq!(subscriber.runs(), [(1, 2)]);
    store.assert_committed(1, &[1]).await;
    let operations = operator.ask("operation.list", json!({})).await;
    assert_eq!(operations["operations"].as_array().unwrap().len(), 1);
    assert_eq!(operations["operations"][0]["requested_by"], "kim");
    let mut nameless = Operator::order(&second, 2);
    nameless["who"] = json!(" ");
    assert_eq!(operator.refusal("dead.redrive", nameless).await.0, "400");
    running.stop().await;
}

async fn a_dead_letter_is_redriven_once_after_its_inbox_entry_has_expired(store: Store<'_>) {
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let running = store.run_until_dead_lettered(&subscriber, &[(1, 1), (1, 2)], 2).await;
    for expired in [id(1, 1), id(1, 2)] {
        match store {
            Store::Postgres(world) => {
                execute(world.pool(), format!("delete from mesh.inbox where event_id = '{expired}'")).await;
            }
            Store::Buckets(world) => world.purge("inbox_probe", &format!("send-note.{expired}")).await,
        }
    }
    fault.fix();
    let operator = store.operator().await;
    let preview = operator.preview("redrive", json!({})).await;
    assert_eq!(preview["eligible"], 2, "{preview}");
    operator.ask("dead.redrive", Operator::order(&preview, 1)).await;
    store.until_left(0).await;
    store.deliver_again(1, 1).await;
    assert_eq!(subscriber.runs(), [(1, 2), (2, 1)]);
    store.assert_committed(1, &[1, 2]).await;
    running.stop().await;
}

async fn the_list_is_paged_and_an_invalid_request_is_explained(store: Store<'_>) {
    let events: Vec<_> = (1..=5).map(|key| (key, 1)).collect();
    let running = store.run_until_dead_lettered(&Fault::new().rejecting(), &events, 5).await;
    let operator = store.operator().await;
    let mut cursor = json!(null);
    let mut seen = Vec::new();
    for expected in [2, 2, 1] {
        let page = operator.ask("dead.list", json!({ "limit": 2, "cursor": cursor })).await;
        let letters = page["letters"].as_array().unwrap();
        assert_eq!(letters.len(), expected, "{page}");
        seen.extend(letters.iter().map(|letter| letter["id"].as_i64().unwrap()));
        cursor = page["next_cursor"].clone();
    }
    assert_eq!(cursor, json!(null));
    assert!(seen.is_sorted_by(|one, next| one > next), "{seen:?}");
    let (code, why) = operator.refusal("dead.list", json!({ "filter": { "colour": "red" } })).await;
    assert_eq!((code.as_str(), why.contains("colour")), ("400", true), "{why}");
    assert_eq!(operator.refusal("dead.show", json!({ "id": 0 })).await.0, "404");
    running.stop().await;
}
