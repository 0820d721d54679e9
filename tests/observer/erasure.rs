//! Tests `meshctl erase` against the observer, with the permissions of its own NATS user.

use async_nats::jetstream;
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::fixtures::{Bare, Event, each, meshctl};

#[tokio::test]
async fn the_observer_forgets_erased_flows_and_keeps_the_others() {
    let mesh = Bare::start().await;
    let of_ann = |key| {
        let mut events = Event::completed(key, 5);
        events[1].body["note"] = "for Ann@example.org".into();
        events
    };
    let mut of_bob = Event::completed("bob", 5);
    of_bob[1].body["note"] = "for bob+ann@example.org".into();
    let last = mesh.publish([of_ann("ann-old"), of_bob, of_ann("ann-new")].concat()).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("value.txt");
    std::fs::write(&file, "\u{feff}ann@example.org\r\n").unwrap();
    let erase = async |code| {
        let mut command = mesh.command(&mesh.nats.url(), &["erase", "--yes", "--force"]);
        command.args(["orders", "payments", "inventory", "notifications"].map(|service| format!("--skip={service}")));
        meshctl(command.arg("--value-file").arg(&file), &[code]).await
    };
    assert_eq!(erase(3).await["missing"]["silent"], json!(["mesh-observer"]));

    let (process, api) = mesh.observe(&[]).await;
    api.has_read(last).await;
    // Only the observer still has the first flow.
    let stream = jetstream::new(mesh.nats.admin().await.unwrap()).get_stream("EVT").await.unwrap();
    for sequence in 1..=4 {
        stream.delete_message(sequence).await.unwrap();
    }
    let mut database = PgConnection::connect(mesh.database.url()).await.unwrap();
    sqlx::raw_sql("analyze observer.event, observer.flow").execute(&mut database).await.unwrap();
    let report = erase(0).await;
    assert_eq!(report["found"], json!({ "EVT": 4, "mesh-observer/event": 8 }));
    let left = Vec::from_iter(report["left"].as_object().unwrap().values().map(|it| [&it["text"], &it["records"]]));
    assert_eq!(json!(left), json!([["for bob+ann@example.org", { "EVT": 1, "mesh-observer/event": 1 }]]));

    for (rows, expected) in [
        ("count(*) from observer.event", 4_i64),
        ("sum(flows)::bigint from observer.category", 1),
        ("count(*) from pg_stats where schemaname = 'observer' and attname in ('key', 'headers', 'body')", 0),
    ] {
        let count = sqlx::query_scalar::<_, i64>(AssertSqlSafe(format!("select {rows}")));
        assert_eq!(count.fetch_one(&mut database).await.unwrap(), expected, "{rows}");
    }
    meshctl(&mut mesh.command(&mesh.nats.url(), &["flows", "show", "ann-old"]), &[1]).await;
    // The message at its checkpoint is gone, which must not look like a restored stream.
    process.kill9().await;
    let (process, api) = mesh.observe(&[]).await;
    assert!(api.has_read(last).await["reset"].is_null());
    assert_eq!(each(&api.flows("limit=9").await, "key"), ["bob"]);
    process.kill9().await;
    let (_process, api) = mesh.observe(&["--rebuild"]).await;
    api.has_read(8).await;
    assert_eq!(each(&api.flows("limit=9").await, "key"), ["bob"]);
}
