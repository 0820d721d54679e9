//! `dev database`: a throwaway PostgreSQL with one service's tables, for the libraries' test kits.

use std::io;
use std::path::{Path, PathBuf};

use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use cli_base::signals::Signals;
use project::{Project, programs};
use sagamesh_testkit::{Postgres, PostgresOptions};
use sandbox::network::Network;
use sandbox::replica::Plan;
use sandbox::users::create_database;
use serde_json::json;
use tokio::sync::oneshot;

/// Runs until standard input closes, which it also does when the caller crashes.
pub(super) async fn run(mut project: Project, service: &str) -> anyhow::Result<Outcome> {
    if !project.service(service)?.database {
        return Err(Failure::usage(format!("{service} has no database: name another service")));
    }
    project.services.retain(|other| other.name == service);
    let mut signals = Signals::new()?;
    let files = sagamesh_testkit::scratch::dir("database")?;
    let serve = async {
        let (_postgres, url) = start(&project, files.path()).await?;
        Format::Json.print_line(&json!({ "url": url }))?;
        input_closed().await;
        Ok(Outcome::Yes)
    };
    tokio::select! {
        served = serve => served,
        () = signals.end() => Ok(Outcome::Yes),
    }
}

/// Starts the server, and migrates the database of the project's only service.
async fn start(project: &Project, files: &Path) -> anyhow::Result<(Postgres, String)> {
    let launch = programs::find(project).await?.remove(0);
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
    let url = create_database(&postgres, &launch.service.name).await?;
    let plan = Plan {
        env: launch.service.dev_environment(files)?,
        launch,
        index: 0,
        is_relay: false,
        database_url: Some(url.clone()),
        // A migration does not use NATS.
        nats_url: String::new(),
        nats_creds: PathBuf::new(),
        logs: files.to_owned(),
        network: Network::default(),
    };
    plan.migrate().await?;
    Ok((postgres, url))
}

async fn input_closed() {
    let (closed, is_closed) = oneshot::channel();
    // The runtime would wait for a blocking task of its own, and so not end on a signal.
    std::thread::spawn(move || closed.send(io::copy(&mut io::stdin(), &mut io::sink()).is_ok()));
    let _ = is_closed.await;
}
