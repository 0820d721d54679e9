//! Requests that wait for their outcome hold no connection.

use crate::fixtures::waiting::{ACCEPTED, Client, opened};
use crate::probe::{AnswerOpened, service};
use crate::world::World;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_requests_wait_on_four_connections_for_outcomes_of_another_replica() {
    let world = World::start().await;
    let (running, client) = Client::start(&world).await;
    let mut requests = Vec::new();
    // In waves, because a slow machine cannot begin a thousand requests within the queue's limit.
    for wave in 0..5 {
        requests.extend((1..=200).map(|n| client.ask(wave * 200 + n, "wait=60")));
        world.until_count(ACCEPTED, i64::from(wave + 1) * 200).await;
    }
    let whole_pool = futures_util::future::try_join_all((0..4).map(|_| running.mesh().pool().acquire())).await;
    drop(whole_pool.unwrap());
    assert!(requests.iter().all(|request| !request.is_finished()));

    let other = world.run(service().subscribe(AnswerOpened::always())).await;
    other.publish(&(1..=1_000).map(opened).collect::<Vec<_>>()).await.unwrap();
    for (request, n) in requests.into_iter().zip(1..) {
        assert_eq!(request.await.unwrap(), format!("200 {n} wait=60"));
    }
    tokio::try_join!(running.stop(), other.stop()).unwrap();
}
