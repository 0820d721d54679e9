//! Tests the endpoint that requests a comparison.

use sagamesh_testkit::wait;
use serde_json::json;

use crate::fixtures::reconcile::{ask, compare};
use crate::probe::service;
use crate::world::{PATIENCE, World};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_outbox_is_compared_and_an_invalid_request_is_refused() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let answer = compare(&world).await;
    assert_eq!((&answer["checked"], &answer["lost"]), (&json!(0), &json!(0)));
    let client = world.nats.admin().await.unwrap();
    let refused = wait::until("a refusal", PATIENCE, || async {
        let reply = client.request("mesh.ctl.probe.reconcile", "{\"runs\": 1}".into()).await;
        let headers = reply.map_err(|error| error.to_string())?.headers.ok_or("no headers")?;
        headers.get("Nats-Service-Error").map(ToString::to_string).ok_or_else(|| "no error".to_owned())
    });
    assert!(refused.await.unwrap().contains("the request cannot be read"));
    assert!(ask(&world, false).await.is_ok());
    running.stop().await.unwrap();
}
