//! Redrives a set that is larger than a page.

use serde_json::json;
use uuid::Uuid;

use crate::fixtures::fault::{Fault, run_until_dead_lettered};
use crate::fixtures::operator::Operator;
use crate::probe::{Act, AnswerOpened, opened};
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_selects_all_matches_and_not_only_one_page() {
    let world = World::start().await;
    let fault = Fault::new();
    let broken = fault.clone();
    let subscriber = AnswerOpened::script(move |received| match (broken.is_there(), received.event.n) {
        (false, _) => Act::Answer,
        (true, 1) => Act::Reject,
        (true, _) => Act::Fail("for another reason"),
    })
    .policy(|policy| policy.attempts_max = 1);
    let events: Vec<_> = (1..=280).map(|key| opened(key, if key <= 260 { 1 } else { 2 })).collect();
    let running = run_until_dead_lettered(&world, &subscriber, &events, 280).await;
    let operator = Operator::of(&world).await;
    let shown = operator.preview("redrive", json!({ "reason": "rejected" })).await;
    running.publish(&[501, 502, 503, 504, 505].map(|key| opened(key, 1))).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", 285).await;
    fault.fix();
    operator.ask("dead.redrive", Operator::order(&shown, 1)).await;
    assert_eq!(operator.until_ended(1).await["outcomes"], json!({ "redriven": 260 }));
    let keys: Vec<Uuid> =
        sqlx::query_scalar("select key from effect order by key").fetch_all(world.pool()).await.unwrap();
    assert_eq!(keys, (1..=260).map(Uuid::from_u128).collect::<Vec<_>>());
    running.stop().await.unwrap();
}
