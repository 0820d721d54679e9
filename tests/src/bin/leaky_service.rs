//! A service whose errors quote whatever they can, for `tests/e2e/leaks.rs`. The other two languages have the same.

use std::process::ExitCode;

use anyhow::anyhow;
use sagamesh::http::Path;
use sagamesh::prelude::*;
use serde::{Deserialize, Serialize};

const INSERT: &str = "insert into guest values ($1, $2, 9)";
const TWICE: Policy = Policy { attempts_max: 2, ..Policy::DEFAULT };

/// A guest has booked.
#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "rust", key = id, entry, end)]
struct Booked {
    /// The booking.
    id: String,
    /// The guest.
    #[event(personal)]
    name: String,
}

/// A guest is invited.
#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "rust", key = id, entry)]
struct Invited {
    /// The invitation.
    id: String,
    /// The guest.
    #[event(personal)]
    name: String,
}

/// The invitation could not be sent.
#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "rust", key = id, end)]
struct Abandoned {
    /// The invitation.
    id: String,
    /// Why not.
    reason: String,
}

#[derive(Clone, Deserialize)]
struct Guest {
    name: String,
    password: String,
}

#[operation("sign-up", publishes![Booked, Invited])]
async fn sign_up(tx: &mut Tx, guest: Guest) -> Result<Reply, Problem> {
    tx.publish(&Booked { id: "rust-booking".to_owned(), name: guest.name.clone() })?;
    tx.publish(&Invited { id: "rust-invitation".to_owned(), name: guest.name })?;
    Ok(Reply::no_content())
}

#[operation("refuse", publishes![])]
async fn refuse(tx: &mut Tx, Path(name): Path<String>, guest: Guest) -> Result<Reply, Problem> {
    let inserted = sqlx::query(INSERT).bind(&name).bind(&guest.password).execute(&mut *tx).await;
    inserted.map_err(|error| anyhow!("no seat for {name} with {}: {error}", guest.password))?;
    Ok(Reply::no_content())
}

#[subscriber("seat", publishes![], policy = TWICE)]
async fn seat(tx: &mut Tx, booked: Booked) -> Result<Handled, Failure> {
    let inserted = sqlx::query(INSERT).bind(booked.name).bind(std::env::var("SMS_KEY")?).execute(&mut *tx).await;
    // Only the debug form of the error has the refused row.
    assert!(inserted.is_ok(), "{inserted:?}");
    Ok(Handled::Effect)
}

#[call("send-text", publishes![Abandoned], record = note_text, policy = TWICE, give_up = abandon)]
async fn send_text(_: Call, invited: &Invited) -> Result<(), Failure> {
    Err(anyhow!("503 for {} as {} to {}", std::env::var("SMS_URL")?, std::env::var("SMS_KEY")?, invited.name).into())
}

async fn note_text(tx: &mut Tx, invited: Invited, (): ()) -> Result<Handled, Failure> {
    sqlx::query("insert into guest (name) values ($1)").bind(invited.name).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

async fn abandon(tx: &mut Tx, invited: Invited, gave_up: GaveUp) -> Result<Handled, Failure> {
    sqlx::query("delete from guest where name = $1").bind(invited.name).execute(&mut *tx).await?;
    tx.publish(&Abandoned { id: invited.id, reason: gave_up.error })?;
    Ok(Handled::Effect)
}

#[derive(Default, Serialize, Deserialize)]
struct Invitation {
    name: String,
}

#[saga("invitation")]
impl Invitation {
    #[step(publishes![])]
    fn invited(&mut self, _: &mut Effects, event: &Invited) {
        self.name.clone_from(&event.name);
    }

    #[step(publishes![])]
    fn abandoned(&mut self, _: &mut Effects, _: &Abandoned) -> Result<(), Failure> {
        Err(Failure::Reject(anyhow!("no mailbox for {}", self.name)))
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    Service::new("rust", env!("CARGO_PKG_VERSION"), sqlx::migrate::Migrator::DEFAULT)
        .post("/guests", SignUp)
        .post("/refusals/{name}", Refuse)
        .subscribe(Seat)
        .subscribe_call(SendText)
        .saga::<Invitation>()
        .main()
        .await
}
