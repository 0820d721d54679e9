//! Runs the example, which uses no library, as real programs in TypeScript and Python.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use sqlx::PgPool;
use testkit::{ChildProcess, wait};
use uuid::Uuid;

use super::{PATIENCE, Project, SECRET, execute, until};
use crate::any_project::each;
use crate::any_project::travel::{checkout, run};

/// Stops the delivery whose key ends in the numbers of a service and a step, for as long as the test holds an advisory lock. The steps of a claim are:
/// before it, before the write, before the publish, and inside the commit, which then succeeds unreported. Those of a reply are:
/// before the publish, and inside the commit.
const PAUSES: &str = "
    create function pause() returns trigger language plpgsql as $$
    declare
        key text := coalesce(nullif(current_setting('mesh.delivery', true), '')::jsonb ->> 'key', to_jsonb(new) ->> 'partition_key');
    begin
        if right(key, 2) = tg_argv[0] then
            perform pg_advisory_xact_lock_shared(42);
        end if;
        return new;
    end $$;
    create trigger claim before insert on mesh.inbox for each row execute function pause('{n}1');
    create trigger write before {write} for each row execute function pause('{n}2');
    create trigger publish before insert on mesh.outbox for each row when (new.event_type ~ 'granted|activated')
        execute function pause('{n}3');
    create constraint trigger commit after {write} initially deferred for each row execute function pause('{n}4');
    create trigger reply before insert on mesh.outbox for each row when (new.event_type ~ 'voucher') execute function pause('{n}5');
    create constraint trigger reply_commit after insert on mesh.outbox initially deferred
        for each row when (new.event_type ~ 'voucher') execute function pause('{n}6');";
const PAUSED: &str =
    "select count(*) from pg_stat_activity where wait_event = 'advisory' and datname = current_database()";

/// Each service, the write of its subscriber, and the number of its steps.
const SERVICES: [(&str, &str, u128); 2] = [("members", "update on member", 4), ("credits", "insert on credit", 6)];

/// The example under `meshctl dev`.
struct Dev {
    process: ChildProcess,
    project: Project,
}

async fn example() -> Project {
    let project = super::with_example_packages().await;
    let mut copy = project.command("sh");
    copy.args(["-c", r#"tar -cC "$0" --exclude=node_modules --exclude=.venv . | tar -x"#])
        .arg(checkout("examples/polyglot"));
    assert_eq!(run(copy).await.code, 0);
    project
}

/// Makes the builds generate types without installing anything.
fn use_cached_packages(project: &Project) {
    project.replace("mesh.toml", r#""npm", "run", "build""#, r#""json2ts", "-i", "event-schemas", "-o", "events""#);
    project.replace("mesh.toml", r#""sh", "build.sh""#, r#""python3", "-m", "datamodel_code_generator""#);
    project.replace("mesh.toml", ".venv/bin/python", "python3");
}

impl Dev {
    async fn start() -> Self {
        let mut project = example().await;
        for line in ["sync --check", "contracts check", "graph --check"] {
            project.expect(0, line).await;
        }
        use_cached_packages(&project);
        // Programs and sidecars are in the middle of changing the secret.
        project.variables.push(("MESH_WEBHOOK_SECRET", format!("whsec_{} {SECRET}", "A".repeat(32)).into()));
        for (service, ..) in SERVICES {
            project.replace(&format!("nats/consumers/{service}.json"), "30000000000", "10000000000");
        }
        project.variables.push(("MESH_STATE_DIR", project.home.path().join("state").into()));
        let dev = Self { process: ChildProcess::spawn(project.program("dev")).unwrap(), project };
        let started = wait::until("dev.json", PATIENCE, || async {
            assert!(dev.process.is_running(), "{}", dev.process.log_tail(40));
            fs::metadata(dev.project.home.path().join("state/dev.json"))
        });
        started.await.unwrap();
        dev
    }

    fn recorded(&self, pointer: &str) -> String {
        let record: Value =
            serde_json::from_slice(&fs::read(self.project.home.path().join("state/dev.json")).unwrap()).unwrap();
        record.pointer(pointer).unwrap().to_string().trim_matches('"').to_owned()
    }

    async fn post(&self, service: &str, path: &str, content_type: &str, body: Value) -> u16 {
        let url = self.recorded(&format!("/services/{service}/0/http_url")) + path;
        http()
            .post(url)
            .header("content-type", content_type)
            .body(body.to_string())
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    }

    /// Kills both programs (0) or both sidecars (1), with one delivery at each step. `dev` restarts them.
    async fn kill_at_every_step(&self, pools: &[PgPool], victim: u128) {
        let mut locks = Vec::new();
        for ((n, (.., steps)), pool) in (1..).zip(SERVICES).zip(pools) {
            let mut lock = pool.begin().await.unwrap();
            sqlx::query("select pg_advisory_xact_lock(42)").execute(&mut *lock).await.unwrap();
            locks.push(lock);
            for step in 1..=steps {
                let member = json!({ "member_id": Uuid::from_u128(victim << 8 | n << 4 | step) });
                assert_eq!(self.post("members", "/members", "application/json", member).await, 202);
            }
            until(pool, PAUSED, steps).await;
        }
        for (service, ..) in SERVICES {
            let pid = self.recorded(&format!("/services/{service}/{victim}/pid")).parse().unwrap();
            kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
        }
        for lock in locks {
            lock.rollback().await.unwrap();
        }
    }

    async fn until_json(&self, server: &str, path: &str, holds: impl Fn(&Value) -> bool) {
        let url = self.recorded(server) + path;
        let held = wait::until(path, PATIENCE, || async {
            let found: Value = http().get(&url).send().await.unwrap().json().await.unwrap();
            if holds(&found) { Ok(()) } else { Err(found) }
        });
        held.await.unwrap();
    }
}

fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

/// Whether both consumers have had every event acknowledged, so that no duplicate is still to come.
fn is_acknowledged(jsz: &Value) -> bool {
    let below = |parents: Vec<Value>, list: &str| {
        parents.iter().filter_map(|it| it[list].as_array().cloned()).flatten().collect()
    };
    let consumers = ["account_details", "stream_detail", "consumer_detail"].into_iter().fold(vec![jsz.clone()], below);
    let is_idle = |name: &str| {
        consumers.iter().any(|it| it["name"] == name && it["num_ack_pending"] == 0 && it["num_pending"] == 0)
    };
    is_idle("members") && is_idle("credits")
}

#[tokio::test]
async fn each_event_has_one_effect_when_program_or_sidecar_is_killed_at_any_step() {
    let (dev, mut pools) = (Dev::start().await, Vec::new());
    for (n, (service, write, _)) in (1..).zip(SERVICES) {
        let pool = PgPool::connect(&dev.recorded(&format!("/services/{service}/0/database_url"))).await.unwrap();
        // One statement a transaction, so that none holds two locks that the running sidecar needs.
        for statement in PAUSES.replace("{n}", &format!("{n}")).replace("{write}", write).split("create ").skip(1) {
            execute(&pool, &format!("create {statement}")).await;
        }
        pools.push(pool);
    }
    for (victim, members) in [(0, 10), (1, 20)] {
        dev.kill_at_every_step(&pools, victim).await;
        until(&pools[1], "select count(*) from mesh.outbox_sent where event_type ~ 'voucher'", members).await;
    }
    dev.until_json("/nats/monitor_url", "/jsz?consumers=true", is_acknowledged).await;
    for (pool, table) in pools.iter().zip(["member", "credit"]) {
        until(pool, &format!("select (count(*), min(cents), max(cents)) from {table}"), "(20,500,500)").await;
        until(pool, "select sum(version) from mesh.key_version", 2 * 20).await;
        for empty in ["dead_letter", "delivery_attempt", "scheduled"] {
            until(pool, &format!("select count(*) from mesh.{empty}"), 0).await;
        }
    }
    for (service, route) in [("members", "/events/activate-member"), ("credits", "/events/grant-credit")] {
        for content_type in ["application/cloudevents+json", "application/json"] {
            assert_eq!(dev.post(service, route, content_type, json!({})).await, 401, "unsigned, to {service}");
        }
    }
    the_tools_show_and_replay(dev, Uuid::from_u128(0x124)).await;
}

async fn the_tools_show_and_replay(dev: Dev, flow: Uuid) {
    let shown: Value =
        serde_json::from_str(&dev.project.expect(0, &format!("flows show {flow} --json")).await.out).unwrap();
    assert_eq!(each(&shown["facts"], "speaker"), ["join", "grant-credit", "activate-member", "issue-voucher"]);
    assert_eq!((&shown["state"], &shown["anomalies"]), (&json!("completed"), &json!([])));
    dev.until_json("/observer/http_url", &format!("/api/v1/flows/{flow}"), |flow| flow["flow"]["state"] == "completed")
        .await;
    dev.project.expect(0, &format!("capture {flow} --output flow.jsonl")).await;
    assert!(dev.process.shutdown(PATIENCE).await.success());

    let explored = dev.project.expect(0, "explore flow.jsonl --races --strict --no-build").await.out;
    assert!(explored.contains("which is all; failed: 0;") && !explored.contains("left out"), "{explored}");
    // Each credit is raised by the sum of the earlier ones, which two transactions do not see of each other.
    let skew = "create function bonus() returns trigger language plpgsql
                    as 'begin new.cents = new.cents + (select coalesce(sum(cents), 0) from credit); return new; end';
                create trigger bonus before insert on credit for each row execute function bonus()";
    fs::write(dev.project.root.join("skew.sql"), skew).unwrap();
    let raced = dev.project.expect(1, "explore flow.jsonl --races --load credits=skew.sql --no-build").await.out;
    assert!(raced.contains("a write skew in credits") && raced.contains(r#""cents":1000"#), "{raced}");

    // The last step differs, so the replay has run all three subscribers.
    dev.project.replace(
        "apps/credits/main.py",
        "VoucherIssued(member_id=event.data.member_id)",
        r#"{"member_id": "nobody"}"#,
    );
    let replayed = dev.project.expect(1, "replay flow.jsonl --no-build").await.out;
    assert!(replayed.contains("nobody"), "{replayed}");
}

#[tokio::test]
async fn the_models_of_the_example_take_any_field_name() {
    let project = example().await;
    add_optional_fields(&project).await;
    let python = async |arguments: &[&str]| {
        let mut python = project.command("python3");
        python.args(arguments).current_dir(project.root.join("apps/credits"));
        run(python).await
    };
    assert_eq!(python(&["-m", "datamodel_code_generator"]).await.code, 0);
    let (id, fields) = (json!(Uuid::from_u128(1)), || AWKWARD_NAMES.iter().map(|name| (*name, json!("2026-01-05"))));
    let full: Value = fields().chain([("member_id", id.clone()), ("inner", fields().collect())]).collect();
    for body in [full, json!({ "member_id": id, "inner": {} })] {
        let ran = python(&["-W", "error", "-c", ROUND_TRIP, &body.to_string()]).await;
        assert_eq!(serde_json::from_str::<Value>(&ran.out).ok(), Some(body), "{ran:?}");
    }
}

/// Names that Python, pydantic or the generated module itself uses.
const AWKWARD_NAMES: [&str; 10] =
    ["from", "class", "date", "str", "json", "copy", "schema", "model_config", "model_dump_json", "self"];
const ROUND_TRIP: &str = "import sys; from events.credits_voucher_issued_v1 import VoucherIssued as Body
print(Body.model_validate_json(sys.argv[1]).model_dump_json())";

async fn add_optional_fields(project: &Project) {
    let path = project.root.join("contracts/schemas/credits.voucher_issued/v1/r1.schema.json");
    let mut schema: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let day = json!({ "description": "A day.", "type": "string", "format": "date", "pattern": "^[0-9-]{10}$" });
    let mut fields: Value = AWKWARD_NAMES.iter().map(|name| (*name, day.clone())).collect();
    fields["inner"] = json!({ "description": "More days.", "type": "object", "properties": fields.clone() });
    fields["member_id"] = schema["properties"]["member_id"].take();
    schema["properties"] = fields;
    fs::write(path, schema.to_string()).unwrap();
    project.expect(0, "sync --redraft credits.voucher_issued").await;
}

#[tokio::test]
async fn sync_follows_the_subscribers_file() {
    let project = Project::new();
    let read = |file: &str| project.read(file);
    super::notes::write(&project).await;
    for file in ["nats/consumers/notes.json", "contracts/catalogue/notes.json", "helm/values/notes.yaml"] {
        assert!(read(file).contains("notes.note_requested"), "{file}");
    }
    assert!(read("nats/users.json").contains("evt.notes."));

    let env = r#"env = { REGION = "eu: 1", FILE = "{data}/notes", MESH_LOG = "debug" }"#;
    project.replace("mesh.toml", "[services.notes]\n", &format!("[services.notes]\n{env}\n"));
    project.expect(0, "sync").await;
    let values = read("helm/values/notes.yaml");
    for part in
        ["\n  env:\n    \"REGION\": \"eu: 1\"\n  subscribers:", "# \"FILE\" is left out", "# \"MESH_LOG\" is left out"]
    {
        assert!(values.contains(part), "{values}");
    }

    let copy = project.root.join("apps/notes/event-schemas/orders_order_created_v1.json");
    project.replace("apps/notes/subscribers.toml", "event = \"notes.note_requested", "event = \"orders.order_created");
    project.expect(1, "sync --check").await;
    project.expect(0, "sync --replace notes/take-note").await;
    assert!(copy.exists() && !read("nats/consumers/notes.json").contains("note_requested"));
    project.replace("apps/notes/subscribers.toml", "orders.order_created", "orders.order_cancelled");
    project.expect(0, "sync --replace notes/take-note").await;
    assert!(!copy.exists());
    project.replace("apps/notes/subscribers.toml", "notes.note_taken", "notes.note_lost");
    for (line, problem) in [
        ("sync", "notes.note_lost.v1 has no schema"),
        ("new service other --language python --on Nothing", "has no event `Nothing`"),
        ("new service other --language python --no-database", "is for Rust"),
        ("new subscriber other --service notes --on notes.note_requested", "subscribers.toml"),
    ] {
        assert!(project.expect(2, line).await.err.contains(problem), "{line}");
    }
}
