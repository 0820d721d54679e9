//! Tests the commands on a project other than the shop.

mod kubernetes;
mod lifecycle;
mod pods;

use rig::each;
use rig::travel::World;
use serde_json::json;

#[tokio::test]
async fn without_permission_to_store_declarations_apply_fails_and_the_project_is_used() {
    let world = World::new(&["$JS.API.>"]).await;
    let applied = world.expect(1, "travel", "streams apply").await;
    assert!(applied.err.contains("cannot store the declarations"), "{}", applied.err);
    world.expect(0, "travel", "streams diff").await;
    world.publish("BK-1", &["trips.trip_requested"], json!({})).await;
    assert_eq!(each(&world.json(0, "travel", "flows list").await["flows"], "kind"), ["trip"]);
}
