//! Runs the whole project under `meshctl dev`: the tools treat the application and the Python service like any other.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use sqlx::PgPool;
use testkit::{ChildProcess, Program, wait};
use tokio::process::Command;
use uuid::Uuid;

use crate::gateway::{Gateway, HELD, PROMPT};
use crate::{Bookings, PATIENCE, count, http, until_count};

const PROJECT: &str = env!("CARGO_MANIFEST_DIR");

fn meshctl() -> PathBuf {
    let program = Path::new(env!("CARGO_BIN_EXE_cards")).with_file_name("meshctl");
    assert!(program.is_file(), "run `cargo build --workspace --bin meshctl` first");
    program
}

/// A run of `meshctl dev`.
struct Dev {
    process: ChildProcess,
    gateway: Gateway,
    variables: Vec<(&'static str, PathBuf)>,
    home: PathBuf,
    _home: Box<dyn Send + Sync>,
}

impl Dev {
    async fn start() -> Self {
        let (scratch, gateway) = (testkit::scratch::dir("rentals").unwrap(), Gateway::start().await);
        let home = scratch.path().to_owned();
        let packages =
            testkit::install::python_packages(include_str!("../../receipts/requirements.txt")).await.unwrap();
        fs::write(home.join("sitecustomize.py"), include_str!("kill_before_ack.py")).unwrap();
        let variables = vec![
            ("PYTHONPATH", std::env::join_paths([&home, &packages]).unwrap().into()),
            ("KILL_BEFORE_ACK", home.join("kill")),
            ("MESH_STATE_DIR", home.join("state")),
            ("CARDS_GATEWAY_URL", gateway.url.clone().into()),
            ("NO_PROXY", "127.0.0.1".into()),
        ];
        let program = Program::new("dev", meshctl()).args(["dev", "--no-build"]).current_dir(PROJECT);
        let program = variables.iter().fold(program, |program, (name, value)| program.env(name, value));
        let dev =
            Self { process: ChildProcess::spawn(program).unwrap(), gateway, variables, home, _home: Box::new(scratch) };
        let started = wait::until("dev.json", PATIENCE, || async {
            assert!(dev.process.is_running(), "{}", dev.process.log_tail(30));
            fs::metadata(dev.home.join("state/dev.json"))
        });
        started.await.unwrap();
        dev
    }

    fn record(&self) -> Value {
        serde_json::from_slice(&fs::read(self.home.join("state/dev.json")).unwrap()).unwrap()
    }

    fn text(&self, pointer: &str) -> String {
        self.record().pointer(pointer).unwrap().as_str().unwrap().to_owned()
    }

    /// Runs a command that has to succeed, and returns what it printed.
    async fn run(&self, line: &str) -> String {
        let mut command = Command::new(meshctl());
        command.args(line.split(' ')).envs(self.variables.clone()).current_dir(PROJECT).kill_on_drop(true);
        let output = command.output().await.unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{line}: {printed}{}", String::from_utf8_lossy(&output.stderr));
        printed
    }

    /// Kills the Python service (0) or its relay (1). `dev` restarts it.
    fn kill(&self, which: usize) {
        let pid = self.record()["services"]["receipts"][which]["pid"].as_i64().unwrap();
        kill_process(Pid::from_raw(i32::try_from(pid).unwrap()).unwrap(), Signal::KILL).unwrap();
    }

    async fn timeline(&self, booking: Uuid) -> Value {
        serde_json::from_str(&self.run(&format!("flows show {booking} --json")).await).unwrap()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // Under root, PostgreSQL's data lives in a separate directory that its account can access.
        if let Ok(elsewhere) = fs::read_link(self.home.join("state/postgres")) {
            let _ = fs::remove_dir_all(elsewhere);
        }
    }
}

fn each<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tools_see_every_service_and_the_one_in_python_survives_kills() {
    let dev = Dev::start().await;
    let bookings = Bookings(dev.text("/services/bookings/0/http_url"));
    for line in ["sync --check --no-build", "contracts check"] {
        dev.run(line).await;
    }
    let waiting = Uuid::from_u128(100);
    bookings.book(waiting, HELD).await;
    the_expiry_is_expected(&dev, waiting).await;

    let receipts = PgPool::connect(&dev.text("/services/receipts/0/database_url")).await.unwrap();
    dev.gateway.release_charge(waiting);
    until_count(&receipts, "select count(*) from receipt", 1).await;
    until_acknowledged(&dev).await;
    dev.run("doctor").await;
    the_payment_can_be_read(&dev, waiting).await;

    kill_at_each_step(&dev, &bookings, &receipts).await;
    until_count(&receipts, "select count(distinct booking_id) from receipt", 3).await;
    until_count(&receipts, "select count(*) from mesh.outbox_sent where event_type like '%.receipt_issued.%'", 3).await;
    // Once everything is acknowledged, the event of booking 1 has been redelivered.
    until_acknowledged(&dev).await;
    assert_eq!(count(&receipts, "select count(*) from receipt").await, 3);
    for booking in [Uuid::from_u128(1), Uuid::from_u128(2), waiting] {
        let timeline = dev.timeline(booking).await;
        assert_eq!(each(&timeline["facts"], "speaker"), ["api", "charge-card", "confirm-charged", "issue-receipt"]);
        assert_eq!(timeline["facts"][3]["because_of"], "bookings.booking_confirmed");
        let nothing = Value::Array(Vec::new());
        assert!(
            timeline["state"] == "completed" && timeline["expected"] == nothing && timeline["anomalies"] == nothing
        );
    }

    let (file, requests) = (dev.home.join("flow.jsonl"), dev.gateway.account(waiting).requests);
    dev.run(&format!("capture {waiting} --output {}", file.display())).await;
    dev.run(&format!("replay {} --no-build --service cards --service receipts", file.display())).await;
    dev.run(&format!("explore {0} --races --no-build --output {0}.failed", file.display())).await;
    assert_eq!(dev.gateway.account(waiting).requests, requests, "a replay makes no call");
    assert!(dev.process.shutdown(PATIENCE).await.success());
}

async fn the_payment_can_be_read(dev: &Dev, charged: Uuid) {
    let cards = dev.text("/services/cards/0/http_url");
    let get = |booking: Uuid| http().get(format!("{cards}/payments/{booking}")).send();
    let payment: Value = get(charged).await.unwrap().json().await.unwrap();
    assert_eq!(payment, serde_json::json!({ "is_charged": true, "is_refunded": false }));
    assert_eq!(get(Uuid::from_u128(404)).await.unwrap().status(), 404);
}

async fn the_expiry_is_expected(dev: &Dev, booking: Uuid) {
    dev.gateway.until(booking, |account| account.requests > 0).await;
    let shown = dev.run(&format!("flows show {booking}")).await;
    assert!(shown.contains("BookingExpired of bookings is due in 14"), "{shown}");
    let url = format!("{}/api/v1/flows/{booking}", dev.text("/observer/http_url"));
    let observed = wait::until("the observer", PATIENCE, || async {
        let flow: Value = http().get(&url).send().await.unwrap().json().await.unwrap();
        if flow["expected"][0]["expect"][0] == "bookings.booking_expired" { Ok(()) } else { Err(flow) }
    });
    observed.await.unwrap();
}

/// Kills the service between commit and ack for booking 1, and inside the transaction, along with the relay, for booking 2.
async fn kill_at_each_step(dev: &Dev, bookings: &Bookings, receipts: &PgPool) {
    let armed = dev.home.join("kill");
    fs::write(&armed, "").unwrap();
    bookings.book(Uuid::from_u128(1), PROMPT).await;
    let killed = wait::until("the kill", PATIENCE, || async { if armed.exists() { Err("armed") } else { Ok(()) } });
    killed.await.unwrap();
    assert_eq!(count(receipts, "select count(*) from receipt").await, 2);

    // The handler has written its inbox claim and its receipt by the time it blocks on this lock to publish.
    let mut lock = receipts.begin().await.unwrap();
    let key = sqlx::query("insert into mesh.key_version (partition_key, version) values ($1, 0)");
    key.bind(Uuid::from_u128(2).to_string()).execute(&mut *lock).await.unwrap();
    bookings.book(Uuid::from_u128(2), PROMPT).await;
    let waits =
        "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like 'select mesh.publish%'";
    until_count(receipts, waits, 1).await;
    dev.kill(0);
    dev.kill(1);
    lock.rollback().await.unwrap();
}

async fn until_acknowledged(dev: &Dev) {
    let url = format!("{}/jsz?consumers=true", dev.text("/nats/monitor_url"));
    let acknowledged = wait::until("the acknowledgements", PATIENCE, || async {
        let state: Value = http().get(&url).send().await.unwrap().json().await.unwrap();
        let list = |of: &Value, name: &str| of[name].as_array().cloned().unwrap_or_default();
        let streams = list(&state, "account_details").into_iter().flat_map(|account| list(&account, "stream_detail"));
        let mut consumers = streams.flat_map(|stream| list(&stream, "consumer_detail"));
        let consumer = consumers.find(|consumer| consumer["name"] == "receipts").unwrap();
        if consumer["num_ack_pending"] == 0 && consumer["num_pending"] == 0 { Ok(()) } else { Err(consumer) }
    });
    acknowledged.await.unwrap();
}
