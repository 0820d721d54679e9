//! Runs the example, which uses no library, as real programs in TypeScript and Python.

use std::fs;

use rig::{Dev, Project, SECRET, each, execute, http, run, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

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

async fn example() -> Project {
    let project = super::with_example_packages().await;
    project.copy_from("examples/polyglot").await;
    project
}

/// Makes the builds generate types without installing anything.
fn use_cached_packages(project: &Project) {
    project.replace("mesh.toml", r#""npm", "run", "build""#, r#""json2ts", "-i", "event-schemas", "-o", "events""#);
    project.replace("mesh.toml", r#""sh", "build.sh""#, r#""python3", "-m", "datamodel_code_generator""#);
    project.replace("mesh.toml", ".venv/bin/python", "python3");
}

/// Starts the example under `meshctl dev`.
async fn start() -> Dev {
    let project = example().await;
    project.expect(0, "check").await;
    use_cached_packages(&project);
    for (service, ..) in SERVICES {
        project.replace(&format!("nats/consumers/{service}.json"), "30000000000", "10000000000");
    }
    // Programs and sidecars are in the middle of changing the secret.
    Dev::start(&project.env("MESH_WEBHOOK_SECRET", format!("whsec_{} {SECRET}", "A".repeat(32))), "dev").await
}

/// Returns the status of the reply.
async fn post(dev: &Dev, service: &str, path: &str, content_type: &str, body: Value) -> u16 {
    let request = http::client().post(dev.url(service, path)).header("content-type", content_type);
    request.body(body.to_string()).send().await.unwrap().status().as_u16()
}

/// Kills both programs (0) or both sidecars (1), with one delivery at each step. `dev` restarts them.
async fn kill_at_every_step(dev: &Dev, pools: &[PgPool], victim: u8) {
    let mut locks = Vec::new();
    for ((n, (.., steps)), pool) in (1..).zip(SERVICES).zip(pools) {
        let mut lock = pool.begin().await.unwrap();
        sqlx::query("select pg_advisory_xact_lock(42)").execute(&mut *lock).await.unwrap();
        locks.push(lock);
        for step in 1..=steps {
            let member = json!({ "member_id": Uuid::from_u128(u128::from(victim) << 8 | n << 4 | step) });
            assert_eq!(post(dev, "members", "/members", "application/json", member).await, 202);
        }
        until(pool, PAUSED, steps).await;
    }
    for (service, ..) in SERVICES {
        dev.signal(service, victim.into(), Signal::KILL);
    }
    for lock in locks {
        lock.rollback().await.unwrap();
    }
}

#[tokio::test]
async fn each_event_has_one_effect_when_program_or_sidecar_is_killed_at_any_step() {
    let dev = start().await;
    let mut pools = Vec::new();
    for (n, (service, write, _)) in (1..).zip(SERVICES) {
        let pool = dev.database(service).await;
        // One statement a transaction, so that none holds two locks that the running sidecar needs.
        for statement in PAUSES.replace("{n}", &format!("{n}")).replace("{write}", write).split("create ").skip(1) {
            execute(&pool, &format!("create {statement}")).await;
        }
        pools.push(pool);
    }
    for (victim, members) in [(0, 10), (1, 20)] {
        kill_at_every_step(&dev, &pools, victim).await;
        until(&pools[1], "select count(*) from mesh.outbox_sent where event_type ~ 'voucher'", members).await;
    }
    dev.until_acknowledged(&["members", "credits"]).await;
    for (pool, table) in pools.iter().zip(["member", "credit"]) {
        until(pool, &format!("select (count(*), min(cents), max(cents)) from {table}"), "(20,500,500)").await;
        until(pool, "select sum(version) from mesh.key_version", 2 * 20).await;
        for empty in ["dead_letter", "delivery_attempt", "scheduled"] {
            until(pool, &format!("select count(*) from mesh.{empty}"), 0).await;
        }
    }
    for (service, route) in [("members", "/events/activate-member"), ("credits", "/events/grant-credit")] {
        for content_type in ["application/cloudevents+json", "application/json"] {
            assert_eq!(post(&dev, service, route, content_type, json!({})).await, 401, "unsigned, to {service}");
        }
    }
    the_tools_show_and_replay(dev, Uuid::from_u128(0x124)).await;
}

async fn the_tools_show_and_replay(dev: Dev, flow: Uuid) {
    let shown = dev.json(0, &format!("flows show {flow}")).await;
    assert_eq!(each(&shown["facts"], "speaker"), ["join", "grant-credit", "activate-member", "issue-voucher"]);
    assert_eq!((&shown["state"], &shown["anomalies"]), (&json!("completed"), &json!([])));
    let observed = format!("{}/api/v1/flows/{flow}", dev.observer().http_url);
    http::until(&observed, |flow| flow["flow"]["state"] == "completed").await;
    dev.expect(0, &format!("capture {flow} --output flow.jsonl")).await;
    dev.shutdown().await;

    let explored = dev.expect(0, "explore flow.jsonl --races --strict --no-build").await.out;
    assert!(explored.contains("which is all; failed: 0;") && !explored.contains("left out"), "{explored}");
    // Each credit is raised by the sum of the earlier ones, which two transactions do not see of each other.
    let skew = "create function bonus() returns trigger language plpgsql
                    as 'begin new.cents = new.cents + (select coalesce(sum(cents), 0) from credit); return new; end';
                create trigger bonus before insert on credit for each row execute function bonus()";
    dev.write("skew.sql", skew);
    let raced = dev.expect(1, "explore flow.jsonl --races --load credits=skew.sql --no-build").await.out;
    assert!(raced.contains("a write skew in credits") && raced.contains(r#""cents":1000"#), "{raced}");

    // The last step differs, so the replay has run all three subscribers.
    dev.replace("apps/credits/main.py", "VoucherIssued(member_id=event.data.member_id)", r#"{"member_id": "nobody"}"#);
    let replayed = dev.expect(1, "replay flow.jsonl --no-build").await.out;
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
    let id = json!(Uuid::from_u128(1));
    let fields = || AWKWARD_NAMES.iter().map(|name| (*name, json!("2026-01-05")));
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
    let project = Project::without_cargo();
    let read = |file: &str| project.read(file);
    super::notes::write(&project).await;
    for file in ["nats/consumers/notes.json", "contracts/catalogue/notes.json", "helm/values/notes.yaml"] {
        assert!(read(file).contains("notes.note_requested"), "{file}");
    }
    assert!(read("nats/users.json").contains("evt.notes."));

    let env = r#"env = { REGION = "eu: 1", FILE = "{data}/notes", MESH_LOG = "debug" }"#;
    project.replace("mesh.toml", "[services.notes]\n", &format!("[services.notes]\n{env}\n"));
    let advice = "Set those of FILE, MESH_LOG, REGION that a deployment needs";
    assert!(project.expect(0, "sync").await.err.contains(advice));
    assert!(!read("helm/values/notes.yaml").contains("eu: 1"));

    let copy = project.root.join("apps/notes/event-schemas/orders_order_created_v1.json");
    project.replace("apps/notes/subscribers.toml", "event = \"notes.note_requested", "event = \"orders.order_created");
    project.expect(1, "check --only generated").await;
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
