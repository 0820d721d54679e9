//! An event of an unknown version waits for a deployment, and is then parked.

use std::time::Duration;

use sagamesh::testing::{Running, message};
use tokio::time::Instant;
use uuid::Uuid;

use crate::probe::{AnswerOpened, opened, service};
use crate::world::World;

#[tokio::test]
async fn an_unknown_major_version_is_parked_after_the_wait_for_a_deployment() {
    const WAIT: Duration = Duration::from_secs(2);
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    let of_key = |key: u128| message(&opened(key, 1), Uuid::from_u128(key << 64)).unwrap();
    let mut newer = of_key(1);
    newer.subject = newer.subject.replace(".v1.", ".v2.");
    for (_, value) in &mut newer.headers {
        *value = value.replace("probe.opened.v1", "probe.opened.v2").replace("probe.opened:1:0", "probe.opened:2:0");
    }
    world.publish(&newer, "newer").await;
    world.publish(&of_key(2), "known").await;
    world.until_count("select count(*) from effect", 1).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0, "it waits for a build that knows it");
    running.stop().await.unwrap();

    let mut config = world.config();
    let begun = Instant::now();
    config.process.newer_version_wait = WAIT;
    let running = Running::start(service().subscribe(AnswerOpened::always()), config).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter where reason = 'newer_version' and attempts = 0", 1).await;
    assert!(begun.elapsed() >= WAIT, "parked after {:?}", begun.elapsed());
    running.stop().await.unwrap();
}
