//! A flow is replayed on the rows that its handlers found, whatever has become of them since.

use std::path::Path;

use ::capture::secrets::Secrets;
use ::capture::{Flow, Pseudonyms};
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh::{BatchSubscriber, Table};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{capture, replay_on};
use crate::probe::{Answered, Opened, SERVICE, service};
use crate::world::{World, database, execute};

const TABLES: &str = r#"
    create table account (n integer primary key, owner text not null, balance integer not null, price integer not null,
                          password_hash text default 'hush', otp char(4) default 'hush',
                          api_key uuid unique default '11111111-2222-4333-8444-555555555555',
                          settings jsonb default '{"credentials": ["hush, and long enough for a hash"]}');
    create table purchase (number serial primary key, id uuid not null unique);"#;

/// Takes this fee from an account, and inserts a row whose key is only in its event.
struct Buy(i32);

impl Operation for Buy {
    const NAME: &'static str = "buy";
    type Path = i32;
    type Body = Value;

    async fn execute(&self, tx: &mut Tx, n: i32, _: Value) -> Result<Reply, Problem> {
        let id = tx.derive_id("purchase");
        sqlx::query("insert into purchase (id) values ($1)").bind(id).execute(&mut *tx).await?;
        sqlx::query("update account set balance = balance - $2 where n = $1")
            .bind(n)
            .bind(self.0)
            .execute(&mut *tx)
            .await?;
        tx.publish(&Opened { id, n: n.unsigned_abs() })?;
        Ok(Reply::ok(&id))
    }
}

/// Takes the price from an account, and publishes the balance. It panics if that does not suffice.
struct Charge;

impl BatchSubscriber for Charge {
    type Event = Opened;
    const NAME: &'static str = "charge";

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        for Received { event, metadata, .. } in batch {
            let charge =
                sqlx::query_scalar("update account set balance = balance - price where n = $1 returning balance");
            let balance: i32 = charge.bind(i64::from(event.n)).fetch_one(&mut *tx).await?;
            assert!(balance >= 0, "the balance would be {balance}");
            tx.publish_for(metadata, &Answered { id: event.id, n: balance.unsigned_abs() })?;
        }
        Ok(vec![Handled::Effect; batch.len()])
    }

    fn policy(&self) -> sagamesh::Policy {
        sagamesh::Policy { attempts_max: 1, ..sagamesh::Policy::default() }
    }
}

fn shop(fee: i32) -> Service {
    let service = service().post("/accounts/{n}/purchases", Buy(fee)).subscribe_batch(Charge);
    let service = service.capture(Table::new("account").key("n", "n").personal(&["owner"]).as_found());
    service.capture(Table::new("purchase").key("id", "id").as_found())
}

/// Replays the flows on one database, and returns the report of each that differs.
async fn replay(fee: i32, flows: &[Flow]) -> Vec<String> {
    let (_database, bed) = TestBed::start(shop(fee)).await.unwrap();
    execute(bed.pool(), TABLES).await;
    let mut reports = Vec::new();
    for flow in flows {
        reports.extend(replay_on(&bed, flow).await.err().map(|report| report.to_string()));
    }
    reports
}

async fn buy(address: std::net::SocketAddr) -> Uuid {
    let request = reqwest::Client::new().post(format!("http://{address}/accounts/7/purchases"));
    request.json(&json!({})).send().await.unwrap().error_for_status().unwrap().json().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_decision_from_an_old_balance_replays_and_its_fix_is_not_undone() {
    let world = World::start().await;
    let rows = "insert into account values (7, 'Hypatia', 100, 30); alter sequence purchase_number_seq restart 40";
    execute(world.pool(), [TABLES, rows].concat()).await;
    let running = world.run(shop(10)).await;
    // The first purchase leaves 100 - 10 - 30. The second fails at 60 - 10 - 55.
    let first = buy(running.address()).await;
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    execute(world.pool(), "update account set price = 55").await;
    let second = buy(running.address()).await;
    world.until_count("select count(*) from mesh.dead_letter where detail ~ 'would be -5'", 1).await;
    execute(world.pool(), "update account set balance = 5000, price = 1").await;
    let burst = futures_util::future::join_all((0..12).map(|_| buy(running.address()))).await;
    world.until_count("select count(*) from mesh.outbox_sent", 27).await;

    assert_eq!(world.count("select count(*) from mesh.found_rows where tables ~ 'hush|11111111-2222'").await, 0);

    let pseudonyms = Pseudonyms::new([7; 32], ["owner".to_owned()]);
    let mut flows = Vec::new();
    for id in [first, second].into_iter().chain(burst) {
        let mut flow = capture(&world, id, 0).await;
        pseudonyms.apply(&mut flow).unwrap();
        assert!(!flow.states[SERVICE].to_string().contains("Hypatia"));
        flows.push(flow);
    }
    running.stop().await.unwrap();
    assert_eq!(replay(10, &flows).await, [""; 0]);

    // The fix lowers the fee. The second purchase then succeeds at 63 - 7 - 55, but only with what the first has saved.
    let reports = replay(7, &flows[..2]).await;
    assert!(reports[0].contains("captured: 60\n  replayed: 63"), "{reports:?}");
    assert!(reports[1].contains("would be -5\n  replayed: handled"), "{reports:?}");
}

#[tokio::test]
async fn the_record_knows_a_secret_as_a_capture_does_and_keeps_one_that_an_event_has() {
    let database = database().await;
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../libraries/secret-cases.json");
    let mut cases: Value = serde_json::from_slice(&std::fs::read(cases).unwrap()).unwrap();
    let names: Vec<(String, String)> = serde_json::from_value(cases["names"].take()).unwrap();
    for (name, is_secret) in names {
        let of_personal = Secrets { personal: [name.clone()].into(), ..Secrets::default() };
        let found = (Secrets::default().is_secret(&name), of_personal.is_secret(&name));
        assert_eq!(found, (is_secret != "never", is_secret == "always"), "{name}");

        let record = sqlx::query_scalar("select mesh.without_secrets($1, null, $2)");
        let record = record.bind(json!({ &name: ["hush", "told"] })).bind(json!([{ "any": "told" }]));
        let recorded: Value = record.fetch_one(database.pool()).await.unwrap();
        let expected = match is_secret.as_str() {
            "never" => json!(["hush", "told"]),
            "unless personal" => json!(["0000", "told"]),
            _ => json!(["redacted", "redacted"]),
        };
        assert_eq!(recorded[&name], expected, "{name}");
    }
}

#[tokio::test]
async fn a_secret_number_becomes_zero_and_a_count_stays() {
    let database = database().await;
    let row = json!({ "user_pin": 1234, "card": { "number": 4242, "year": 2030 }, "pin_attempts": 2, "number": 7 });
    let expected = json!({ "user_pin": 0, "card": { "number": 0, "year": 2030 }, "pin_attempts": 2, "number": 7 });
    let record = sqlx::query_scalar("select mesh.without_secrets($1, null, '[]')").bind(&row);
    let recorded: Value = record.fetch_one(database.pool()).await.unwrap();
    assert_eq!(recorded, expected);
}
