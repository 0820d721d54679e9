//! Four services in one program, which keeps the example quick to build. Each runs as its own process, with its own database.

mod events;
mod participants;
mod receive_signup;
mod signup;

use std::process::ExitCode;

use mesh::Service;
use sqlx::migrate::Migrator;

use participants::{CreateMailboxes, CreateSite, DeleteMailboxes, RegisterDomain, ReleaseDomain};
use receive_signup::ReceiveSignup;
use signup::Signup;

#[tokio::main]
async fn main() -> ExitCode {
    let named = |name| Service::new(name, env!("CARGO_PKG_VERSION"), Migrator::DEFAULT);
    let service = match std::env::var("SERVICE").as_deref() {
        Ok("signups") => named("signups").saga::<Signup>().post("/signups", ReceiveSignup).flow(events::flow()),
        Ok("domains") => named("domains").subscribe(RegisterDomain).subscribe(ReleaseDomain),
        Ok("mailboxes") => named("mailboxes").subscribe(CreateMailboxes).subscribe(DeleteMailboxes),
        Ok("sites") => named("sites").subscribe(CreateSite),
        _ => {
            eprintln!("set SERVICE to signups, domains, mailboxes or sites");
            return ExitCode::from(2);
        }
    };
    service.main().await
}
