//! A flow is replayed from its recorded requests and its captured tables.

mod as_found;

use capture::protocol::{CaptureReply, CaptureRequest};
use capture::secrets::Secrets;
use capture::{Flow, Header, Pseudonyms, file};
use envelope::RawMessage;
use sagamesh::clock::{Clock, System};
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh::{StoredEvent, Table};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::fixtures::tenant::{Open, open};
use crate::probe::{Answered, Opened, SERVICE, service};
use crate::world::{PATIENCE, Stored, World, execute};

pub(crate) async fn ask(world: &World, endpoint: &str, request: Value) -> Vec<u8> {
    let client = world.nats.admin().await.unwrap();
    let ask = || client.request(format!("mesh.ctl.{SERVICE}.{endpoint}"), request.to_string().into());
    wait::until(endpoint, PATIENCE, ask).await.unwrap().payload.into()
}

pub(crate) async fn capture(world: &World, id: Uuid, expired: usize) -> Flow {
    let event = |Stored { sequence, subject, headers, body }| {
        let headers = headers.iter().map(|(name, values)| (name.to_string(), values[0].to_string())).collect();
        StoredEvent::new(RawMessage { subject, headers, body }, sequence, System.now()).unwrap()
    };
    let events = world.stored().await.into_iter().map(event).filter(|it| it.metadata().correlation_id == id);
    let events: Vec<_> = events.skip(expired).collect();
    let reply = ask(world, "capture", json!(CaptureRequest { flows: vec![events.clone()] })).await;
    let CaptureReply { subscribers, mut flows, .. } = serde_json::from_slice(&reply).unwrap();
    let part = flows.remove(0);
    let flow = Flow { id, events, ..Flow::default() };
    assert_eq!(part.state_error, None);
    let turns = capture::turns(&flow, SERVICE, &subscribers, &part);
    let state = capture::silent::placed_state(&flow, SERVICE, &subscribers, &part);
    let deliveries =
        part.deliveries.into_iter().map(|(it, _)| it).filter(|it| it.ending != capture::Ending::Handled).collect();
    Flow { states: state.map(|state| (SERVICE.to_owned(), state)).into_iter().collect(), deliveries, turns, ..flow }
}

pub(crate) async fn replay_on(bed: &TestBed, flow: &Flow) -> anyhow::Result<()> {
    let (selection, pseudonyms, gaps, mut counts) = Default::default();
    let builds = [(SERVICE.to_owned(), "test".to_owned())].into();
    let folder = sagamesh_testkit::scratch::dir("capture")?;
    let mut out = std::fs::File::create(folder.path().join("flow.jsonl"))?;
    file::write_header(&mut out, &Header { time: System.now(), selection, builds, pseudonyms, gaps })?;
    file::write_flow(&mut out, flow, &mut counts)?;
    file::write_end(&mut out, counts)?;
    bed.replay(folder.path().join("flow.jsonl")).await
}

const TABLES: &str = "
    create table rate (id integer generated always as identity primary key, cents numeric not null,
                       password_hash text default 'hush-1', api_key uuid unique default gen_random_uuid(), totp bytea default 'hush');
    create table room (name text primary key, rate_id integer not null references rate, label text generated always as (upper(name)) stored);
    create table stay (id uuid primary key, room text not null references room, guest text not null, cents_seen integer);";

/// Writes a row with more than its event says.
struct Book;

impl Operation for Book {
    const NAME: &'static str = "book";
    const PERSONAL: &'static [&'static str] = &["guest"];
    const SECRET: &'static [&'static str] = &["code"];
    type Path = String;
    type Body = Value;

    async fn execute(&self, tx: &mut Tx, room: String, body: Value) -> Result<Reply, Problem> {
        if body["code"].is_string() {
            return Err(Problem::bad_request("a code is a number"));
        }
        let id = tx.derive_id("stay");
        let insert = sqlx::query("insert into stay values ($1, $2, $3)");
        insert.bind(id).bind(room).bind(body["guest"].as_str()).execute(&mut *tx).await?;
        tx.publish(&Opened { id, n: 0 })?;
        Ok(Reply::ok(&id))
    }
}

#[subscriber("price")]
async fn price(tx: &mut Tx, Opened { id, .. }: Opened) -> Result<Handled, Failure> {
    let price = "update stay set cents_seen = cents from room join rate on rate.id = rate_id
                 where name = room and stay.id = $1 returning cents_seen";
    let cents: i32 = sqlx::query_scalar(price).bind(id).fetch_one(&mut *tx).await.or_reject()?;
    tx.publish(&Answered { id, n: cents.try_into()? })?;
    Ok(Handled::Effect)
}

fn hotel() -> Service {
    let service = service().post("/rooms/{room}/stays", Book).subscribe(Price);
    service.capture(Table::new("room").key("name", "room")).capture(Table::new("rate").key("id", "rate_id"))
}

/// The rate of a stay's room, as the handler wrote it into `cents_seen`.
struct RateSeen;

impl sagamesh::Replay for RateSeen {
    type State = (String, i32);

    async fn export(&self, db: &mut PgConnection, flow: &[StoredEvent]) -> anyhow::Result<Option<Self::State>> {
        let seen = sqlx::query_as("select room, cents_seen from stay where id = $1::uuid and cents_seen is not null");
        Ok(seen.bind(&flow[0].metadata().key).fetch_optional(db).await?)
    }

    async fn import(&self, db: &mut PgConnection, (room, cents): Self::State) -> anyhow::Result<()> {
        let update = sqlx::query("update rate set cents = $2 from room where id = rate_id and name = $1");
        update.bind(room).bind(cents).execute(db).await?;
        Ok(())
    }
}

/// Books a stay, runs the SQL `then`, and captures the flow.
async fn booked(service: Service, then: &str) -> Flow {
    let world = World::start().await;
    let rows = "insert into rate (cents) values (70), (90.000000000000000000001); insert into room values ('attic', 1), ('sea/view', 2)";
    execute(world.pool(), [TABLES, rows].concat()).await;
    let running = world.run(service).await;
    let request = reqwest::Client::new().post(format!("http://{}/rooms/sea%2Fview/stays", running.address()));
    let reply = request.json(&json!({ "guest": "Hypatia", "signed_by": "Hypatia" })).send().await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    execute(world.pool(), then).await;
    let flow = capture(&world, reply.json().await.unwrap(), 0).await;
    running.stop().await.unwrap();
    flow
}

async fn replay(flow: &Flow) -> anyhow::Result<()> {
    let (_database, bed) = TestBed::start(hotel().replay(RateSeen)).await?;
    // The captured rate replaces the second of these.
    execute(bed.pool(), [TABLES, "insert into rate (cents) values (1), (2)"].concat()).await;
    replay_on(&bed, flow).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_runs_again_with_pseudonyms_on_the_rows_that_it_names() {
    let stored_earlier =
        r#"update mesh.request set request = replace(request, '"guest"', '"password":"hush-2","guest"')"#;
    let mut flow = booked(hotel(), stored_earlier).await;
    assert_eq!(hotel().description()["personal"], json!(["guest"]));
    let pseudonyms = Pseudonyms::new([7; 32], ["guest".to_owned()]);
    let api_key = |flow: &Flow| flow.sections(SERVICE).tables[1]["mesh.rows"][0]["api_key"].clone();
    let real_key = api_key(&flow);
    Secrets::default().apply(&mut flow, &pseudonyms);
    assert_ne!(api_key(&flow), real_key);
    pseudonyms.apply(&mut flow).unwrap();
    let state = capture::state::to_json(&flow.states[SERVICE]).to_string();
    let has = ["Hypatia", "attic", "90.000000000000000000001", "mesh.as_of", "hush", "68757368"]
        .map(|text| state.contains(text));
    assert_eq!(has, [false, false, true, true, false, false], "{state}");
    replay(&flow).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_refused_for_lack_of_its_secret_is_taken_from_the_capture() {
    let stored_earlier = r#"update mesh.request set request = replace(request, '"guest"', '"code":4711,"guest"')"#;
    let flow = booked(hotel(), stored_earlier).await;
    assert_eq!(flow.sections(SERVICE).requests[0]["mesh.body"]["code"], "redacted");
    // The subscriber gets the request's event, and misses only the row.
    let report = replay(&flow).await.unwrap_err().to_string();
    assert!(report.contains("no rows returned") && report.contains("which lacks a secret"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_opts_out_records_no_request_and_its_replay_lacks_the_row() {
    let flow = booked(hotel().record_requests(false), "").await;
    assert!(flow.sections(SERVICE).requests.is_empty());
    let report = replay(&flow).await.unwrap_err().to_string();
    assert!(report.contains("no rows returned"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_are_recorded_once_each_and_run_again_with_their_context() {
    let world = World::start().await;
    let running = world.run(service().post("/open", Open)).await;
    for _ in 0..2 {
        assert_eq!(
            futures_util::future::join_all((0..20).map(|tenant| open(&running, tenant, tenant))).await,
            [204; 20]
        );
    }
    world.until_count("select count(*) from mesh.request join mesh.outbox_sent using (event_id)", 20).await;
    assert_eq!(world.count("select count(*) from mesh.request").await, 20);

    let flow = capture(&world, world.stored().await[7].header("ce-correlationid").parse().unwrap(), 0).await;
    let (_database, bed) = TestBed::start(service().post("/open", Open)).await.unwrap();
    replay_on(&bed, &flow).await.unwrap();
    let (_database, moved) = TestBed::start(service().post("/elsewhere", Open)).await.unwrap();
    let report = replay_on(&moved, &flow).await.unwrap_err().to_string();
    assert!(report.contains("POST /open got 404"), "{report}");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_changed_before_the_capture_is_the_likely_cause_unless_the_service_exports_it() {
    let raise = "update rate set cents = 95";
    let report = replay(&booked(hotel(), raise).await).await.unwrap_err().to_string();
    assert!(report.contains("replayed: 95") && report.contains("its rows are as of the capture"), "{report}");
    replay(&booked(hotel().replay(RateSeen), raise).await).await.unwrap();
}
