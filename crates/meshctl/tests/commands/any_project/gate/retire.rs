//! Tests `retire service` and `retire event`.

use client::declarations::{of_mesh, store};
use futures_util::StreamExt;
use rig::travel::{OPERATOR, World};
use serde_json::{Value, json};

use super::teams::{TRIPS, deployed, has, operator, publish};

const DEPENDANT: &str = "REFUSED: mailer/send-ticket reads trips.trip_confirmed";

#[tokio::test]
async fn a_service_is_retired_once_nothing_depends_on_it() {
    let world = deployed().await;
    let broker = operator(&world).await;
    broker.api("STREAM.CREATE.KV_dead_mailer", &json!({ "name": "KV_dead_mailer" })).await.unwrap();
    let before = store::read(&broker).await.unwrap();
    has(&world.expect(2, "elsewhere", "retire service mailre").await.err, "mailer");
    has(&world.expect(1, "elsewhere", "retire service trips --yes").await.out, DEPENDANT);
    has(&world.expect(0, "elsewhere", "retire service mailer --dry-run").await.out, "delete the consumer mailer");

    let replica = world.nats.admin().await.unwrap();
    let mut requests = replica.subscribe("$SRV.INFO.mailer").await.unwrap();
    let answer = async move {
        let info = json!({ "name": "mailer", "endpoints": [{ "subject": "mesh.ctl.mailer.status" }] });
        replica.publish(requests.next().await.unwrap().reply.unwrap(), info.to_string().into()).await.unwrap();
        replica.flush().await.unwrap();
    };
    has(&tokio::join!(world.expect(1, "elsewhere", "retire service mailer --yes"), answer).0.out, "mailer still runs");
    assert_eq!(store::read(&broker).await.unwrap(), before);

    world.expect(0, "elsewhere", "retire service mailer --yes").await;
    assert!(broker.stream_info("KV_dead_mailer").await.unwrap_err().is_not_found());
    has(&world.expect(0, "elsewhere", "check --only contracts").await.out, "7 events of 3 services");
    world.expect(0, "elsewhere", "retire service trips flights hotels --yes").await;
    for line in
        ["doctor", "check --only contracts", "erase --value ann@example.org --because asked --skip mesh-observer --yes"]
    {
        world.expect(0, "elsewhere", line).await;
    }
    assert!(of_mesh(&broker, None).await.unwrap().personal_fields.contains("traveller"));
}

#[tokio::test]
async fn an_event_is_retired_once_nothing_depends_on_it() {
    let world = deployed().await;
    let retire = "retire event trips.trip_confirmed --yes";
    let refusal = world.expect(1, "travel", retire).await.out;
    has(&refusal, DEPENDANT);
    has(&refusal, "trips still publishes");
    has(&world.expect(1, "travel", "retire event trips.trip_confirmed.v1 --dry-run").await.out, DEPENDANT);
    world.expect(2, "travel", "retire event trips.trip_confirmed.v7").await;

    world.expect(0, "elsewhere", "retire service mailer --yes").await;
    world.write("travel/contracts/flows.json", &json!([]));
    world.edit(TRIPS, |entry| (0..2).for_each(|index| entry["reactions"][index]["emits"] = json!([])));
    world.expect(0, "travel", "streams apply").await;
    world.expect(1, "travel", "check --only contracts").await;
    world.expect(0, "travel", retire).await;
    for (folder, line) in
        [("travel", "check --only contracts"), ("elsewhere", "check --only contracts"), ("travel", "streams diff")]
    {
        world.expect(0, folder, line).await;
    }
}

#[tokio::test]
async fn a_version_that_is_still_deployed_is_retired_in_the_project_only() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    publish(&world, &[2]);
    let retire = "retire event trips.trip_confirmed.v1 --yes";
    world.expect(1, "elsewhere", retire).await;
    has(&world.expect(0, "travel", retire).await.out, "until trips is deployed without it");
    let retired = std::fs::read_to_string(world.path("travel/contracts/retired.json")).unwrap();
    assert_eq!(retired.parse::<Value>().unwrap(), json!(["trips.trip_confirmed.v1"]));
}
