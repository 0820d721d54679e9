//! A travel agency whose declarations are written by hand, and a server to run it on.
//!
//! A trip is keyed by its booking code. Flight and hotel are booked side by side, and both lead to the confirmation.
//! When the hotel is full, the flight is cancelled and the trip fails.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use async_nats::{HeaderMap, jetstream};
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use project::nats::User;
use sagamesh_testkit::{Nats, NatsOptions};
use sandbox::users::nats_users;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;
use uuid::Uuid;

use crate::command::{Ran, expect, meshctl_program};

/// The subjects that the first release's operator may publish to.
pub const OPERATOR: [&str; 6] = ["$JS.API.>", "$JS.ACK.>", "$JS.FC.>", "$JS.SNAPSHOT.>", "$SRV.>", "mesh.ctl.>"];

const EVENTS: [(&str, &str); 7] = [
    ("trips.trip_requested", "entry"),
    ("trips.trip_confirmed", "end"),
    ("trips.trip_failed", "end"),
    ("flights.flight_booked", "effect"),
    ("flights.flight_cancelled", "undo"),
    ("hotels.hotel_booked", "note"),
    ("hotels.hotel_full", "failure"),
];

/// Service, subscriber, the event that it consumes, and those that it publishes.
type Reaction<'a> = (&'a str, &'a str, &'a str, &'a [&'a str]);

const REACTIONS: [Reaction<'_>; 6] = [
    ("flights", "book-flight", "trips.trip_requested", &["flights.flight_booked"]),
    ("flights", "cancel-flight", "hotels.hotel_full", &["flights.flight_cancelled"]),
    ("hotels", "book-hotel", "trips.trip_requested", &["hotels.hotel_booked", "hotels.hotel_full"]),
    ("trips", "note-flight", "flights.flight_booked", &["trips.trip_confirmed"]),
    ("trips", "note-hotel", "hotels.hotel_booked", &["trips.trip_confirmed"]),
    ("trips", "fail-trip", "flights.flight_cancelled", &["trips.trip_failed"]),
];

/// A server, and a folder with the projects `travel` and `mailer`, and a subfolder `elsewhere` that is not a project.
pub struct World {
    /// The server, whose only user is the operator.
    pub nats: Nats,
    home: TempDir,
}

impl World {
    /// Starts the server, and writes both projects.
    pub async fn new(operator_may_publish: &[&str]) -> Self {
        let permissions = json!({
            "publish": { "allow": operator_may_publish }, "subscribe": { "allow": [">"] }, "allow_responses": false
        });
        let operator = json!({ "name": "operator", "inbox_prefix": "_INBOX_operator", "permissions": permissions });
        let operator: User = serde_json::from_value(operator).unwrap();
        let nats = Nats::start(NatsOptions::new().users(nats_users(&[operator]))).await.unwrap();
        let world = Self { nats, home: tempfile::tempdir().unwrap() };
        fs::create_dir(world.path("elsewhere")).unwrap();
        world.write_travel();
        world.write_services("mailer", &["mailer"], &[("mailer", "send-ticket", "trips.trip_confirmed", &[])]);
        let need = json!({ "type": "object", "properties": { "code": { "type": "string" } }, "required": ["code"] });
        world.write("mailer/contracts/needs/trip_confirmed.json", &need);
        world.edit("mailer/contracts/catalogue/mailer.json", |entry| {
            entry["needs"] = json!({ "trips.trip_confirmed.v1": "needs/trip_confirmed.json" });
        });
        world.expect(0, "travel", "contracts schemas --lock").await;
        world
    }

    /// A file or folder beside the projects, or inside one.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Every file is saved as on Windows: with a byte order mark and CRLF.
    pub fn write(&self, name: &str, content: &Value) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), format!("\u{feff}{content:#}\n").replace('\n', "\r\n")).unwrap();
    }

    /// Changes a file of JSON.
    pub fn edit(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        let mut content = serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap();
        change(&mut content);
        self.write(name, &content);
    }

    fn write_travel(&self) {
        self.write_services("travel", &["trips", "flights", "hotels"], &REACTIONS);
        self.edit("travel/contracts/catalogue/trips.json", |entry| {
            entry["actions"] = json!([{ "name": "request-trip", "emits": ["trips.trip_requested"] }]);
        });
        self.edit("travel/contracts/catalogue/flights.json", |entry| {
            entry["facts"][0]["undone_by"] = json!("flights.flight_cancelled");
        });
        self.write("travel/contracts/personal.json", &json!({ "fields": ["traveller"] }));
        let step = |owner: &str, after: &str, given: Option<&str>, expect: &[&str]| json!({ "owner": owner, "after": after, "given": given, "expect": expect, "within_seconds": 600 });
        let steps = [
            step("flights", "trips.trip_requested", None, &["flights.flight_booked"]),
            step("hotels", "trips.trip_requested", None, &["hotels.hotel_booked", "hotels.hotel_full"]),
            step("trips", "flights.flight_booked", Some("hotels.hotel_booked"), &["trips.trip_confirmed"]),
            step("flights", "hotels.hotel_full", Some("flights.flight_booked"), &["flights.flight_cancelled"]),
            step("trips", "flights.flight_cancelled", None, &["trips.trip_failed"]),
        ];
        let terminal = ["trips.trip_confirmed", "trips.trip_failed"];
        let flow = json!({ "name": "trip", "entry": "trips.trip_requested", "terminal": terminal, "steps": steps });
        self.write("travel/contracts/flows.json", &json!([flow]));
        for (event, _) in EVENTS {
            let schema = json!({
                "$id": format!("urn:mesh:schema:{event}:1:1"), "description": "A step of a trip.", "type": "object",
                "x-event": { "type": format!("{event}.v1"), "publisher": domain(event), "key": "code" },
                "properties": { "code": { "description": "The booking.", "type": "string", "pattern": "^BK-" } },
                "required": ["code"],
            });
            self.write(&format!("travel/contracts/schemas/{event}/v1/r1.schema.json"), &schema);
            self.write(&format!("travel/contracts/schemas/{event}/v1/samples/one.json"), &json!({ "code": "BK-1" }));
        }
    }

    fn write_services(&self, project: &str, services: &[&str], reactions: &[Reaction<'_>]) {
        for service in services {
            let events = EVENTS.iter().filter(|(event, _)| domain(event) == *service);
            let events =
                events.map(|(event, part)| json!({ "type": format!("{event}.v1"), "revision": 1, "outcome": [part] }));
            let own = reactions.iter().filter(|reaction| reaction.0 == *service);
            let filters: Vec<String> = own.clone().map(|reaction| format!("evt.{}.*.*", reaction.2)).collect();
            let own =
                own.map(|(_, name, on, emits)| json!({ "subscriber": name, "on": on, "majors": [1], "emits": emits }));
            let entry =
                json!({ "service": service, "facts": Value::from_iter(events), "reactions": Value::from_iter(own) });
            self.write(&format!("{project}/contracts/catalogue/{service}.json"), &entry);
            let consumer = json!({
                "name": service, "durable_name": service, "deliver_policy": "all", "ack_policy": "explicit",
                "filter_subjects": filters,
            });
            self.write(&format!("{project}/nats/consumers/{service}.json"), &consumer);
        }
        let listed: String = services.iter().map(|service| format!("[services.{service}]\n")).collect();
        fs::write(self.path(project).join("mesh.toml"), format!("[project]\nname = \"{project}\"\n{listed}")).unwrap();
    }

    /// A command that runs in a folder, with no mesh selected.
    pub fn command(&self, folder: &str, line: &str) -> Command {
        let mut command = Command::new(meshctl_program());
        command.args(line.split(' ')).current_dir(self.path(folder)).stdin(Stdio::null());
        // The developer's own mesh and `dev` run must not be found. The other variables stay, since `init` may have to reach npm.
        for (name, _) in std::env::vars_os() {
            if ["MESH", "XDG_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.env("HOME", self.home.path());
        command
    }

    /// Runs a command with the server in its variables, and checks its exit code.
    pub async fn expect(&self, code: i32, folder: &str, line: &str) -> Ran {
        let mut command = self.command(folder, line);
        command.env("MESH_NATS_URL", self.nats.url()).env("MESH_NATS_CREDS", self.nats.creds_file("operator").unwrap());
        expect(code, command).await
    }

    /// Like [`World::expect`], with `--json`. Returns the report.
    pub async fn json(&self, code: i32, folder: &str, line: &str) -> Value {
        serde_json::from_str(&self.expect(code, folder, &format!("{line} --json")).await.out).unwrap()
    }

    /// Publishes a flow in which each event causes the next. The first event's body also has `fields`.
    pub async fn publish(&self, code: &str, events: &[&str], mut fields: Value) {
        let body = || {
            fields["code"] = json!(code);
            fields.take().to_string()
        };
        self.publish_bodies(code, events, body).await;
    }

    /// Like [`World::publish`], with the text of each body.
    pub async fn publish_bodies(&self, code: &str, events: &[&str], body: impl FnMut() -> String) {
        self.publish_chain(None, code, events, body).await;
    }

    /// Like [`World::publish_bodies`]. `after` has the key and the name of an earlier event, which causes the first of
    /// these and gives them its flow.
    pub async fn publish_chain(
        &self,
        after: Option<(&str, &str)>,
        code: &str,
        events: &[&str],
        mut body: impl FnMut() -> String,
    ) {
        let stream = jetstream::new(self.nats.admin().await.unwrap());
        let info = stream.request::<_, _, Value>("STREAM.INFO.EVT", &json!({})).await.unwrap();
        let time = Timestamp::from_rfc3339(info["ts"].as_str().unwrap()).unwrap();
        let id_of = |code: &str, event: &str| ids::derive_named(ids::flow(code), "test", event);
        let mut cause = after.map(|(code, event)| id_of(code, event));
        let mut domains = Vec::new();
        for event in events {
            let event_type: EventType = format!("{event}.v1").parse().unwrap();
            let subject = Subject::new(&event_type, code).unwrap().to_string();
            let id: Uuid = id_of(code, event);
            domains.push(domain(event));
            let metadata = Metadata {
                id,
                source: format!("urn:mesh:{}", domain(event)),
                event_type,
                time,
                key: code.to_owned(),
                revision: 1,
                correlation_id: ids::flow(after.map_or(code, |(code, _)| code)),
                causation_id: cause.replace(id),
                sequence: domains.iter().filter(|earlier| **earlier == domain(event)).count().try_into().unwrap(),
                emitter: format!("{}/test@0", domain(event)),
                hops: 0,
                trace: None,
                occurrence_id: None,
                extensions: Vec::new(),
            };
            let mut headers = HeaderMap::new();
            metadata.to_headers().unwrap().into_iter().for_each(|(name, value)| headers.insert(name, value));
            stream.publish_with_headers(subject, headers, body().into()).await.unwrap().await.unwrap();
        }
    }
}

fn domain(event: &str) -> &str {
    event.split('.').next().unwrap()
}
