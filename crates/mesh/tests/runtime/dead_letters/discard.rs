//! A discarded dead letter no longer blocks its key, is retained, and can still be redriven.

use serde_json::json;

use super::asking::Operator;
use super::{Fault, effects, opened, run_until_kept};
use crate::probe::{Act, AnswerOpened};
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_discarded_dead_letter_frees_its_key_and_can_be_redriven() {
    let world = World::start().await;
    let fault = Fault::new();
    let running = run_until_kept(&world, &fault.rejecting(), &[opened(1, 1), opened(1, 2), opened(1, 3)], 3).await;
    let operator = Operator::of(&world).await;
    let done = operator.discard(json!({ "reason": "rejected" }), 1).await;
    assert_eq!((&done["state"], &done["outcomes"]), (&json!("finished"), &json!({ "discarded": 1 })), "{done}");
    // The deliveries parked behind it are released automatically, and new ones are not blocked.
    world.until_count("select count(*) from effect", 2).await;
    running.publish(&[opened(1, 4)]).await.unwrap();
    world.until_count("select count(*) from effect", 3).await;
    assert_eq!(effects(&world, 1).await, [2, 3, 4]);

    assert_eq!(operator.letters(json!({})).await.len(), 0, "no dead letter is waiting");
    let letters = operator.letters(json!({ "state": "discarded" })).await;
    assert_eq!(
        (&letters[0]["discarded_by"], &letters[0]["discard_reason"]),
        (&json!("kim"), &json!("the fault is fixed"))
    );
    assert_eq!(world.count("select octet_length(payload)::bigint from mesh.dead_letter").await, 51);
    let unnamed = operator.preview("redrive", json!({})).await;
    assert_eq!(unnamed["eligible"], 0, "a redrive of everything excludes discarded dead letters");

    // If the redrive fails, the dead letter stays discarded and does not block its key.
    let ids = json!({ "ids": [letters[0]["id"]] });
    let ended = operator.redrive(ids.clone(), 2).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1 }), "{ended}");
    assert_eq!(operator.letters(json!({ "state": "discarded" })).await[0]["attempts"], 2);
    running.publish(&[opened(1, 5)]).await.unwrap();
    world.until_count("select count(*) from effect", 4).await;
    fault.fix();
    let preview = operator.preview("redrive", ids.clone()).await;
    assert_eq!((&preview["eligible"], &preview["discarded"]), (&json!(1), &json!(1)));
    let ended = operator.redrive(ids, 3).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(effects(&world, 1).await, [2, 3, 4, 5, 1]);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_redrive_skips_a_dead_letter_discarded_meanwhile() {
    let world = World::start().await;
    let fault = Fault::new();
    let is_there = fault.clone();
    let subscriber = AnswerOpened::script(move |_| if is_there.is_there() { Act::Reject } else { Act::Lock });
    let running = run_until_kept(&world, &subscriber, &[opened(1, 1)], 1).await;
    running.publish(&[opened(2, 1)]).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", 2).await;
    fault.fix();
    let mut holding = world.pool().begin().await.unwrap();
    sqlx::query(crate::probe::LOCK).execute(&mut *holding).await.unwrap();
    let operator = Operator::of(&world).await;
    operator.ask("dead.redrive", Operator::order(&operator.preview("redrive", json!({})).await, 1)).await;
    world.until_count("select count(begun_at) from mesh.operation_item", 1).await;

    let done = operator.discard(json!({ "key": opened(2, 1).id }), 2).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1 }), "{done}");
    holding.commit().await.unwrap();
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1, "refused": 1 }), "{ended}");
    assert_eq!(ended["troubles"][0]["detail"], "discarded meanwhile by kim");
    assert_eq!((effects(&world, 1).await, effects(&world, 2).await), (vec![1], vec![]));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_with_long_errors_are_listed_and_shown() {
    let world = World::start().await;
    let letters = "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                                 subject, headers, payload, stream_sequence, build)
                   select 's', gen_random_uuid(), 't', n, 'dead', 'rejected', repeat('x', case n when 1 then 2000000 else 50000 end),
                          1, 's', '[]', '', n, 'b'
                   from generate_series(1, 25) n";
    crate::world::execute(world.pool(), letters).await;
    let running = world.run(crate::probe::service()).await;
    let operator = Operator::of(&world).await;
    assert_eq!(operator.letters(json!({})).await.len(), 25);
    let shown = operator.ask("dead.show", json!({ "id": 1 })).await;
    assert_eq!(shown["detail"], format!("{}…", "x".repeat(16_384)));
    let (code, words) = operator.refusal("dead.list", json!({ "x".repeat(1_048_500): 1 })).await;
    assert_eq!((code.as_str(), words.len()), ("400", 1_000));
    running.stop().await.unwrap();
}
