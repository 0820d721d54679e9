//! Tests `sync` on the descriptions of two services, edited to simulate changes to their code.

mod hand_written;
mod handlers;
mod key_order;
mod roles;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use project::contracts::folder::ContractFolder;
use serde_json::{Value, json};

use super::*;
use crate::contracts::check;

const REQUESTED: &str = "contracts/schemas/trips.trip_requested/v1";

struct Travel {
    folder: tempfile::TempDir,
    /// The `describe` output of `flights` and `trips`.
    code: Value,
}

impl Travel {
    fn synced() -> Self {
        let code = serde_json::from_str(include_str!("two_services.json")).unwrap();
        let travel = Self { folder: tempfile::tempdir().unwrap(), code };
        let services = "[services.flights]\n[services.trips]\n[services.audit]\ncommand = [\"audit\"]\n";
        travel.write("mesh.toml", &format!("[project]\nname = \"travel\"\n{services}"));
        travel.sync().unwrap();
        travel
    }

    fn run(&self, options: &SyncFiles) -> anyhow::Result<Vec<String>> {
        let services: Vec<ServiceDescription> = serde_json::from_value(self.code.clone()).unwrap();
        let report = options.with(&Project::load(self.folder.path()).unwrap(), &services)?;
        Ok(report.changes.iter().map(|change| change.path.display().to_string()).collect())
    }

    fn sync(&self) -> anyhow::Result<Vec<String>> {
        self.run(&SyncFiles::default())
    }

    fn refusal(&self) -> String {
        let before = self.files();
        let refusal = self.sync().unwrap_err().to_string();
        assert_eq!(self.files(), before, "a refusal writes nothing");
        refusal
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.folder.path().join(path), text).unwrap();
    }

    fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&fs::read(self.folder.path().join(path)).unwrap()).unwrap()
    }

    fn edit(&self, path: &str, change: impl FnOnce(&mut Value)) {
        let mut value = self.json(path);
        change(&mut value);
        self.write(path, &value.to_string());
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = Plan::new(self.folder.path()).files_below(self.folder.path()).unwrap();
        paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    /// Gives `flights` a subscriber of another event in place of its only one.
    fn consume_cancellations(&mut self) {
        let subscriber = &mut self.code[0]["subscribers"][0];
        subscriber["name"] = json!("rebook-flight");
        subscriber["hears"] = json!("trips.trip_cancelled.v1");
    }

    /// The description of `TripRequested`.
    fn requested(&mut self) -> &mut Value {
        &mut self.code[1]["events"][0]
    }
}

#[test]
fn generated_files_pass_the_check_and_sync_is_idempotent() {
    let travel = Travel::synced();
    assert_eq!(check::all(&[ContractFolder::read(&travel.folder.path().join("contracts")).unwrap()]), []);
    assert_eq!(travel.json("nats/consumers/flights.json")["filter_subjects"], json!(["evt.trips.trip_requested.*.*"]));
    assert_eq!(travel.json("contracts/personal.json"), json!({ "fields": ["traveller"] }));
    assert_eq!(travel.json("contracts/flows.json")[0]["steps"][1]["owner"], "trips");
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}

#[test]
fn a_check_names_the_files_and_writes_none() {
    let mut travel = Travel::synced();
    travel.consume_cancellations();
    let before = travel.files();
    let differing = travel.run(&SyncFiles { check: true, ..SyncFiles::default() }).unwrap();
    assert!(differing.contains(&"nats/consumers/flights.json".to_owned()), "{differing:?}");
    assert_eq!(travel.files(), before);
    assert_eq!(travel.sync().unwrap(), differing);
}

#[test]
fn hand_edited_settings_are_kept() {
    let mut travel = Travel::synced();
    let consumer = "nats/consumers/trips.json";
    let need = "contracts/needs/trips/flights.flight_refused.v1.schema.json";
    travel.edit(consumer, |config| {
        config["ack_wait"] = json!(5);
        config["deliver_policy"] = json!("new");
    });
    travel.write(need, r#"{ "type": "object" }"#);
    travel.write("contracts/personal.json", r#"{ "fields": ["passport"] }"#);
    travel.write("helm/values/trips.yaml", "replicaCount: 7\n");
    let subscriber = json!({ "name": "confirm", "hears": "flights.flight_booked.v1", "lifts": [], "publishes": [] });
    travel.code[1]["subscribers"].as_array_mut().unwrap().push(subscriber);

    let changed = travel.sync().unwrap();
    let config = travel.json(consumer);
    assert_eq!((&config["ack_wait"], &config["deliver_policy"]), (&json!(5), &json!("new")));
    assert_eq!(config["filter_subjects"], json!(["evt.flights.flight_booked.*.*", "evt.flights.flight_refused.*.*"]));
    assert_eq!(travel.json("contracts/personal.json")["fields"], json!(["passport", "traveller"]));
    assert!(!changed.iter().any(|path| path == need || path == "helm/values/trips.yaml"), "{changed:?}");
}

#[test]
fn users_keep_their_jetstream_domain() {
    let travel = Travel::synced();
    let allowed = "/users/0/permissions/publish/allow";
    travel.edit("nats/users.json", |file| *file.pointer_mut(allowed).unwrap() = json!(["$JS.hub.API.STREAM.INFO.EVT"]));
    travel.sync().unwrap();
    let subjects = travel.json("nats/users.json").pointer(allowed).unwrap().to_string();
    assert!(subjects.contains("$JS.hub.API.CONSUMER.MSG.NEXT.EVT.flights"), "{subjects}");
}

#[test]
fn files_saved_with_a_byte_order_mark_and_crlf_are_no_difference() {
    let travel = Travel::synced();
    let values = travel.folder.path().join("helm/values/trips.yaml");
    for path in travel.files().into_keys().chain([values]) {
        fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"))).unwrap();
    }
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}

#[test]
fn a_file_that_cannot_be_read_is_named_and_not_replaced() {
    let travel = Travel::synced();
    travel.write("nats/consumers/trips.json", "{ \"ack_wait\": 5,\n}");
    let refusal = travel.refusal();
    assert!(refusal.contains("consumers/trips.json") && refusal.contains("line 2"), "{refusal}");
}

#[test]
fn a_released_schema_is_followed_by_a_revision_and_never_edited() {
    let mut travel = Travel::synced();
    let released = travel.json(&format!("{REQUESTED}/r1.schema.json"));
    travel.requested()["schema"]["properties"]["insured"] = json!({ "description": "Insured.", "type": "boolean" });
    assert!(travel.refusal().contains("set `revision = 2`"));
    travel.requested()["entry"]["revision"] = json!(3);
    assert!(travel.refusal().contains("set `revision = 2`"));

    travel.requested()["entry"]["revision"] = json!(2);
    travel.requested()["schema"]["$id"] = json!("urn:mesh:schema:trips.trip_requested:1:2");
    travel.sync().unwrap();
    assert_eq!(travel.json(&format!("{REQUESTED}/r1.schema.json")), released);
    assert!(travel.json("contracts/schemas/lock.json")["trips.trip_requested/v1/r2.schema.json"].is_string());
    travel.requested()["entry"]["revision"] = json!(1);
    assert!(travel.refusal().contains("revision 2 of trips.trip_requested.v1 is released"));
}

#[test]
fn a_breaking_change_needs_a_major_version_or_a_redraft() {
    let mut travel = Travel::synced();
    travel.requested()["schema"]["properties"]["seats"] = json!({ "type": "boolean" });
    for revision in [2, 1] {
        travel.requested()["entry"]["revision"] = json!(revision);
        let refusal = travel.refusal();
        assert!(refusal.contains("body.seats") && refusal.contains("set `major = 2`"), "{refusal}");
    }
    let redraft = |event: &str| SyncFiles { redraft: vec![event.to_owned()], ..SyncFiles::default() };
    assert!(travel.run(&redraft("..")).unwrap_err().to_string().contains("has no folder"));
    travel.run(&redraft("trips.trip_requested")).unwrap();
    assert_eq!(travel.json(&format!("{REQUESTED}/samples/first.json"))["seats"], true);
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}

#[test]
fn an_event_that_nothing_publishes_follows_the_code() {
    let mut travel = Travel::synced();
    let draft = travel.requested().to_string().replace("trip_requested", "trip_moved");
    travel.code[1]["events"].as_array_mut().unwrap().insert(0, serde_json::from_str(&draft).unwrap());
    travel.sync().unwrap();
    travel.code[1]["events"][0]["schema"]["properties"]["seats"] = json!({ "type": "boolean" });
    travel.sync().unwrap();
    assert_eq!(travel.json("contracts/schemas/trips.trip_moved/v1/samples/first.json")["seats"], true);
    assert!(!travel.json("contracts/schemas/lock.json").to_string().contains("trip_moved"));
}

#[test]
fn a_schema_that_fails_the_check_is_locked_even_if_an_earlier_release_left_it_open() {
    let mut travel = Travel::synced();
    travel.requested()["schema"]["properties"]["luggage"] = json!({ "description": "In kilos.", "type": "number" });
    travel.run(&SyncFiles { redraft: vec!["trips.trip_requested".to_owned()], ..SyncFiles::default() }).unwrap();
    let fields = travel.requested()["schema"]["properties"].as_object_mut().unwrap();
    let renamed = fields.remove("luggage").unwrap();
    fields.insert("baggage".to_owned(), renamed);
    assert!(travel.refusal().contains("body.luggage"), "{}", travel.refusal());
    travel.write("contracts/schemas/lock.json", "{}");
    assert!(travel.refusal().contains("body.luggage"), "{}", travel.refusal());
}

#[test]
fn a_missing_description_unlocks_nothing() {
    let mut travel = Travel::synced();
    travel.requested()["schema"]["properties"]["due"] = json!({ "type": "string", "format": "date" });
    travel.run(&SyncFiles { redraft: vec!["trips.trip_requested".to_owned()], ..SyncFiles::default() }).unwrap();
    travel.requested()["schema"]["properties"]["due"]["format"] = json!("date-time");
    assert!(travel.refusal().contains(r#"body.due: format was "date""#));
}

#[tokio::test(start_paused = true)]
async fn a_description_that_does_not_end_is_reported_with_the_time_limit() {
    let folder = tempfile::tempdir().unwrap();
    let service = "[services.desk]\ncommand = ['none']\ndescribe = ['sleep', '600']\nsubscribers = 'desk.toml'\n";
    fs::write(folder.path().join("mesh.toml"), format!("[project]\nname = 'slow'\n{service}")).unwrap();
    let project = Project::load(folder.path()).unwrap();
    let error = SyncFiles::of_libraries(&project, project.library_services().collect(), false).await.unwrap_err();
    assert!(format!("{error:#}").contains("within 60 seconds: either it starts too slowly"), "{error:#}");
}

#[test]
fn hand_written_entries_stay_and_get_their_consumer_and_user() {
    let mut travel = Travel::synced();
    let reaction = json!({ "subscriber": "log", "on": "trips.trip_cancelled", "majors": [1], "emits": [] });
    let audit = json!({ "service": "audit", "facts": [], "reactions": [reaction] });
    travel.write("contracts/catalogue/audit.json", &audit.to_string());
    // Code that predates `publishes![]` declares neither events nor operations, and has never declared a flow.
    fs::remove_file(travel.folder.path().join("contracts/flows.lock.json")).unwrap();
    let trips = &mut travel.code[1];
    trips["events"] = json!([]);
    trips["actions"] = json!([]);
    trips["flows"] = json!([]);
    trips["subscribers"][0]["publishes"] = Value::Null;
    let changed = [
        "contracts/asyncapi/audit.json",
        "contracts/asyncapi.json",
        "contracts/handlers.lock.json",
        "nats/consumers/audit.json",
        "nats/users.json",
    ];
    assert_eq!(travel.sync().unwrap(), changed);
    assert_eq!(travel.json("nats/consumers/audit.json")["filter_subjects"], json!(["evt.trips.trip_cancelled.*.*"]));
    assert_eq!(travel.json("nats/users.json")["users"][2]["name"], "audit");
}

#[test]
fn each_service_has_an_asyncapi_document_with_only_its_own_operations() {
    let travel = Travel::synced();
    let whole = travel.json("contracts/asyncapi.json");
    let mut all_operations = serde_json::Map::new();
    for service in ["flights", "trips"] {
        let document = travel.json(&format!("contracts/asyncapi/{service}.json"));
        assert_eq!(document["info"]["title"], service);
        let mut used = serde_json::Map::new();
        for (id, operation) in document["operations"].as_object().unwrap() {
            assert!(id.starts_with(&format!("{service}.")), "{id}");
            let event = operation["channel"]["$ref"].as_str().unwrap().strip_prefix("#/channels/").unwrap();
            assert_eq!(document["channels"][event], whole["channels"][event]);
            used.insert(event.to_owned(), whole["components"]["messages"][event].clone());
            all_operations.insert(id.clone(), operation.clone());
        }
        assert_eq!(document["components"]["messages"], Value::Object(used));
    }
    assert_eq!(Value::Object(all_operations), whole["operations"]);
}

#[test]
fn a_flow_that_the_code_deletes_is_removed_and_a_hand_written_one_stays() {
    let mut travel = Travel::synced();
    let own = json!({ "name": "own", "entry": "flights.flight_booked", "terminal": [], "steps": [] });
    travel.edit("contracts/flows.json", |flows| flows.as_array_mut().unwrap().push(own.clone()));
    travel.sync().unwrap();
    travel.code[1]["flows"] = json!([]);
    travel.sync().unwrap();
    assert_eq!(travel.json("contracts/flows.json"), json!([own]));
}

#[test]
fn a_personal_name_that_the_code_cannot_have_is_refused() {
    let mut travel = Travel::synced();
    travel.code[1]["mistakes"] = json!(["the saga trip lists `pasport` as personal"]);
    assert!(travel.refusal().contains("`pasport`"));
}

#[test]
fn a_service_that_consumes_nothing_has_no_consumer() {
    let mut travel = Travel::synced();
    travel.code[0]["subscribers"] = json!([]);
    travel.sync().unwrap();
    assert!(!travel.folder.path().join("nats/consumers/flights.json").exists());
}

#[test]
fn a_service_publishes_its_own_events_only() {
    let mut travel = Travel::synced();
    travel.code[0]["events"][0] = travel.requested().clone();
    assert!(
        travel.refusal().contains("flights declares that it publishes trips.trip_requested.v1, which only trips may")
    );
}

#[test]
fn the_output_of_nats_consumer_info_keeps_its_settings_and_follows_the_code() {
    let mut travel = Travel::synced();
    let consumer = "nats/consumers/flights.json";
    let stream = "nats/stream.json";
    travel.edit(consumer, |file| *file = json!({ "name": "flights", "config": file.take(), "num_pending": 0 }));
    assert_eq!(travel.sync().unwrap(), [""; 0]);

    travel.write(stream, r#"{ "config": { "name": "EVT", "num_replicas": 3 }, "state": {} }"#);
    travel.code[0]["buckets"] = json!(["dead_flights"]);
    travel.consume_cancellations();
    travel.sync().unwrap();
    assert_eq!(travel.json("nats/buckets/dead_flights.json")["num_replicas"], 3);
    let config = travel.json(consumer);
    assert_eq!(
        (&config["filter_subjects"], &config["max_waiting"]),
        (&json!(["evt.trips.trip_cancelled.*.*"]), &json!(64))
    );
}

#[test]
fn removing_a_service_leaves_the_files_of_the_others() {
    let mut travel = Travel::synced();
    let remove = |name: &str| SyncFiles { remove: vec![name.to_owned()], ..SyncFiles::default() };
    travel.code[1]["buckets"] = json!(["inbox_trips"]);
    travel.sync().unwrap();
    assert!(travel.run(&remove("trips")).unwrap_err().to_string().contains("still lists `trips`"));

    travel.write("mesh.toml", "[project]\nname = \"travel\"\n[services.flights]\n");
    travel.code.as_array_mut().unwrap().pop();
    for unknown in ["trip", "operator", "flows", ".."] {
        assert!(travel.run(&remove(unknown)).unwrap_err().to_string().contains("has no files"), "{unknown}");
    }
    travel.run(&remove("trips")).unwrap();
    let exists = |path: &str| travel.folder.path().join(path).exists();
    for gone in
        [REQUESTED, "contracts/needs/trips", "nats/buckets", "nats/consumers/trips.json", "helm/values/trips.yaml"]
    {
        assert!(!exists(gone), "{gone}");
    }
    for remaining in
        ["contracts/schemas/flights.flight_booked", "nats/consumers/flights.json", "helm/values/flights.yaml"]
    {
        assert!(exists(remaining), "{remaining}");
    }
    assert!(!travel.json("contracts/schemas/lock.json").to_string().contains("trips."));
    // `flights` still reads the field.
    assert_eq!(travel.json("contracts/personal.json")["fields"], json!(["traveller"]));
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}

#[test]
fn a_sample_fits_patterns_ranges_and_lists() {
    let text = |pattern: &str| json!({ "type": "string", "pattern": pattern });
    for schema in [
        text("^[A-Z]{2}[0-9]{3,4}$"),
        text(r"^(eu|us)-\d+\.[^a-z]$"),
        json!({ "type": "string", "format": "uuid" }),
        json!({ "type": "string", "format": "date-time" }),
        json!({ "type": "integer", "minimum": 18, "maximum": 99 }),
        json!({ "type": "integer", "minimum": -9, "maximum": -1 }),
        json!({ "type": "array", "minItems": 3, "items": text("^x$") }),
        json!({ "type": "object", "required": ["a"], "properties": { "a": { "anyOf": [{ "const": "b" }] } } }),
    ] {
        let sample = sample::of(&schema);
        assert!(jsonschema::is_valid(&schema, &sample) && sample::fits(&schema, &sample), "{schema}: {sample}");
    }
}
