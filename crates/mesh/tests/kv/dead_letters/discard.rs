//! A discarded dead letter no longer blocks its key, is retained, and can still be redriven.

use serde_json::json;

use super::asking::Operator;
use super::{Fault, id, publish, run_until_kept, since, until_left};
use crate::probe::Act;
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_discarded_dead_letter_frees_its_key_and_can_be_redriven() {
    let world = World::start().await;
    let fault = Fault::new();
    let subscriber = fault.rejecting();
    let running = run_until_kept(&world, &subscriber, &[(1, 1), (1, 2), (1, 3)], 3).await;
    let operator = Operator::of(&world).await;
    let number = operator.letters(json!({ "reason": "rejected" })).await[0]["id"].clone();
    let done = operator.discard(json!({ "reason": "rejected" }), 1).await;
    assert_eq!((&done["state"], &done["outcomes"]), (&json!("finished"), &json!({ "discarded": 1 })), "{done}");
    // The deliveries parked behind it are released automatically, and new ones are not blocked.
    until_left(&world, 0).await;
    publish(&world, &[(1, 4)]).await;
    world.until_acknowledged().await;
    assert_eq!(since(&subscriber, 1), [(2, 1), (3, 1), (4, 1)]);

    assert_eq!(operator.letters(json!({})).await.len(), 0, "no dead letter is waiting");
    let letters = operator.letters(json!({ "state": "discarded" })).await;
    assert_eq!(
        (&letters[0]["id"], &letters[0]["discarded_by"], &letters[0]["discard_reason"]),
        (&number, &json!("kim"), &json!("the fault is fixed"))
    );
    let shown = operator.ask("dead.show", json!({ "id": number })).await;
    assert_eq!(shown["payload_text"].as_str().unwrap().len(), 51, "with its bytes");
    let unnamed = operator.preview("redrive", json!({})).await;
    assert_eq!(unnamed["eligible"], 0, "a redrive of everything excludes discarded dead letters");
    assert_eq!(operator.preview("discard", json!({ "ids": [number] })).await["already_settled"], 1);
    // A duplicate of a discarded event is ignored.
    world.publish(&crate::probe::happened(1, 1), id(1, 1), "again").await;
    world.until_acknowledged().await;
    assert_eq!(world.letters().await.len(), 0);

    // If the redrive fails, the dead letter stays discarded and does not block its key.
    let ids = json!({ "ids": [number] });
    let ended = operator.redrive(ids.clone(), 2).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1 }), "{ended}");
    let discarded = operator.letters(json!({ "state": "discarded" })).await;
    assert_eq!((&discarded[0]["attempts"], &discarded[0]["id"]), (&json!(2), &number));
    publish(&world, &[(1, 5)]).await;
    world.until_acknowledged().await;
    fault.fix();
    let preview = operator.preview("redrive", ids.clone()).await;
    assert_eq!((&preview["eligible"], &preview["discarded"]), (&json!(1), &json!(1)));
    let ended = operator.redrive(ids, 3).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(since(&subscriber, 4), [(1, 2), (5, 1), (1, 3)]);
    assert_eq!(operator.letters(json!({ "state": "all" })).await.len(), 0);
    running.stop().await.unwrap();
}

/// A process can crash while it moves a dead letter from its `parked.` key to its `dead.` key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_copy_of_a_discarded_dead_letter_does_not_block_its_key() {
    let world = World::start().await;
    let subscriber = Fault::new().rejecting();
    let running = run_until_kept(&world, &subscriber, &[(1, 1)], 1).await;
    let (place, letter) =
        world.entries("dead_probe").await.into_iter().find(|(key, _)| key.starts_with("dead.")).unwrap();
    world.put("dead_probe", &place.replacen("dead.", "parked.", 1), &letter).await;
    world.put("dead_probe", &place, &letter).await;
    let done = Operator::of(&world).await.discard(json!({ "reason": "rejected" }), 1).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1 }), "{done}");
    publish(&world, &[(1, 2)]).await;
    world.until_acknowledged().await;
    assert_eq!((since(&subscriber, 1), world.letters().await.len()), (vec![(2, 1)], 0));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_discard_during_a_redrive_skips_the_running_dead_letter() {
    let world = World::start().await;
    let rejecting = Fault::new().rejecting();
    let first = run_until_kept(&world, &rejecting, &[(1, 1), (2, 1)], 2).await;
    first.stop().await.unwrap();
    let (go, released) = tokio::sync::watch::channel(false);
    let subscriber = rejecting.then(move |_| Act::Wait(released.clone())).patient();
    let service = || crate::probe::service(subscriber.clone());
    let replicas = [world.run(service()).await, world.run(service()).await];
    let operator = Operator::of(&world).await;
    operator.ask("dead.redrive", Operator::order(&operator.preview("redrive", json!({})).await, 1)).await;
    subscriber.until(3).await;

    let done = operator.discard(json!({}), 2).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1, "refused": 1 }), "{done}");
    assert_eq!(done["troubles"][0]["detail"], "its handler is running");
    go.send_replace(true);
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1, "refused": 1 }), "{ended}");
    assert_eq!(subscriber.notes()[2..].iter().map(|note| note.event_id).collect::<Vec<_>>(), [id(1, 1)]);
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}
