//! Tests the commands that change flows where they cannot do all that is asked, and have to say so.

use envelope::ids;
use rig::travel::{OPERATOR, World};
use serde_json::json;

use crate::any_project::flows::publish_after;

const REQUESTED: &str = "trips.trip_requested";

#[tokio::test]
async fn an_act_names_a_stopped_service_and_an_erasure_the_linked_events_that_would_stay() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world.publish("BK-1", &[REQUESTED], json!({})).await;
    publish_after(&world, ("BK-1", REQUESTED), "BK-2", &[REQUESTED, "trips.trip_confirmed"]).await;

    let unanswered = world.expect(3, "elsewhere", "flows fire TripFailed BK-1 --because test --yes").await;
    assert!(unanswered.err.contains("nothing was done: trips is down"), "{unanswered:?}");

    let erase = "erase --flow BK-2 --skip trips --skip flights --skip hotels --skip mesh-observer --yes";
    let warning = format!(
        "flow {} has events under the id of flow {}, which stay unless that is erased too",
        ids::flow("BK-2"),
        ids::flow("BK-1")
    );
    assert_eq!(world.json(1, "elsewhere", erase).await["open"], json!([warning]));
    let both = world.json(0, "elsewhere", &format!("{erase} --flow BK-1 --force")).await;
    assert_eq!(both["found"]["EVT"], 3);
}
