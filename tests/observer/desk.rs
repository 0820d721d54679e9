//! A service whose flows declare no steps: orders that rest until they are paid, expire, and pass their seats on.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use rig::{Project, checkout};
use sagamesh::config::Config;
use sagamesh::prelude::*;
use sagamesh::testing::{Running, migrate};
use sagamesh_testkit::TestDatabase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fixtures::{self, Bare};

pub(crate) const GUEST: &str = "ann@example.org";

/// Seats are held until the order is paid.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order, entry, rests)]
struct Held {
    order: String,
    #[event(personal)]
    guest: String,
    seats: u8,
    /// The order that gets the seats if this one is cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// The order is paid.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order)]
struct Paid {
    order: String,
}

/// The time to pay is over.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order)]
struct Expired {
    order: String,
}

/// An operator wants the order cancelled.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order, offered)]
struct CancellationRequested {
    order: String,
    #[schemars(length(min = 1))]
    note: String,
}

/// The order has its seats.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order, end)]
struct Confirmed {
    order: String,
}

/// The order will not get its seats.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "desk", key = order, failure, end)]
struct Cancelled {
    order: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Order {
    guest: String,
    seats: u8,
    next: Option<String>,
    has_ended: bool,
}

#[saga("order", ends_when = self.has_ended)]
impl Order {
    #[step(publishes![Expired])]
    fn hold(&mut self, effects: &mut Effects, event: &Held) {
        *self = Self { guest: event.guest.clone(), seats: event.seats, next: event.next.clone(), has_ended: false };
        effects.schedule(Expired { order: event.order.clone() }, Duration::from_hours(1));
    }

    /// It forgets an order without seats.
    #[step(publishes![Confirmed])]
    fn confirm(&mut self, effects: &mut Effects, event: &Paid) {
        self.has_ended = self.seats > 0;
        effects.publish_if(self.has_ended, Confirmed { order: event.order.clone() });
    }

    #[step(publishes![Cancelled])]
    fn expire(&mut self, effects: &mut Effects, event: &Expired) {
        self.has_ended = true;
        effects.publish(Cancelled { order: event.order.clone() });
    }

    #[step(publishes![Cancelled, Held])]
    fn cancel(&mut self, effects: &mut Effects, event: &CancellationRequested) {
        self.has_ended = true;
        effects.publish(Cancelled { order: event.order.clone() });
        if let Some(order) = self.next.take() {
            effects.publish(Held { order, guest: self.guest.clone(), seats: self.seats, next: None });
        }
    }
}

fn service() -> Service {
    Service::new("desk", "test", sqlx::migrate::Migrator::DEFAULT)
        .saga::<Order>()
        .event::<CancellationRequested>()
        .publisher("hold", publishes![Held])
        .publisher("pay", publishes![Paid])
        .route_of("pay", "POST /pay")
}

/// A project with the files that `sync` generates. A script stands in for the service's program, and only describes it.
async fn project() -> Project {
    let project = Project::new("desk");
    let program = project.path("desk");
    project.write("described.json", &service().description().to_string());
    project.write("desk", "#!/bin/sh\ncat described.json\n");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    project.write("mesh.toml", &format!("[project]\nname = 'desk'\n[services.desk]\nbin = '{program}'\n"));
    project.write("nats/stream.json", &fs::read_to_string(checkout("nats/stream.json")).unwrap());
    project.expect(0, "sync --no-build --json").await;
    project
}

/// The running service, in a mesh that has its declarations.
pub(crate) struct Desk {
    pub(crate) mesh: Bare,
    pub(crate) service: Running,
    pub(crate) database: TestDatabase,
}

impl Desk {
    pub(crate) async fn start() -> Self {
        let project = project().await;
        let migrated = sagamesh_testkit::database("desk", |url: String| async move { migrate(&service(), &url).await });
        let (mesh, database) = tokio::join!(Bare::of(&project.root), migrated);
        let database = database.unwrap();
        let mut config = Config::new(database.url().parse().unwrap(), mesh.nats.url());
        config.process.listen = ([127, 0, 0, 1], 0).into();
        config.process.nats_creds = Some(mesh.nats.creds_file("desk").unwrap().into());
        Self { mesh, service: Running::start(service(), config).await.unwrap(), database }
    }
}

pub(crate) fn held(order: &str, seats: u8, next: Option<&str>) -> fixtures::Event {
    requested(order, "desk.held", "hold", json!({ "order": order, "guest": GUEST, "seats": seats, "next": next }))
}

pub(crate) fn paid(order: &str) -> fixtures::Event {
    requested(order, "desk.paid", "pay", json!({ "order": order }))
}

fn requested(order: &str, name: &str, publisher: &str, body: Value) -> fixtures::Event {
    let mut event = fixtures::Event { body, ..fixtures::Event::new(order, name, 0) };
    event.metadata.emitter = format!("desk/{publisher}@test");
    event
}
