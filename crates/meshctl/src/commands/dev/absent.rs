//! Retires the declared subscribers that the running code does not have.
//!
//! A developer who removes or renames a subscriber is not rolling back, and expects no deliveries to wait for the old one. The
//! processes are asked, and not the files, because `dev` does not sync a service in Rust.

use cli_base::output::say;
use client::STREAM;
use client::broker::Broker;
use client::declarations::store;
use client::replicas::Replicas;
use client::target::Target;
use futures_util::future::join_all;
use project::Project;
use project::permissions::OPERATOR;

use crate::commands::subscribers::Retirement;

/// A failure does not end the run, and `doctor` shows what it leaves.
pub(super) async fn retire(target: &Target, project: &Project) {
    // The run itself reports a server that is down.
    let Ok(broker) = Broker::connect_with(target, OPERATOR, || ()).await else { return };
    for retired in join_all(project.services.iter().map(|service| of_service(&broker, &service.name))).await {
        if let Err(error) = retired {
            say(format_args!("warning: {error:#}"));
        }
    }
}

async fn of_service(broker: &Broker, service: &str) -> anyhow::Result<()> {
    let declared = broker.consumer_info(STREAM, service).await.map(|info| info.subscribers()).unwrap_or_default();
    if declared.is_empty() {
        return Ok(());
    }
    let Ok(replicas) = Replicas::of(broker, service).await else { return Ok(()) };
    for subscriber in declared.keys().filter(|name| replicas.consuming() > 0 && replicas.having(name) == 0) {
        let retirement = Retirement { service, subscriber, who: "meshctl dev", because: "the code no longer has it" };
        let retired = retirement.run(broker, &store::read(broker).await?).await?;
        say(format_args!("the code no longer has a declared subscriber: {retired}"));
    }
    Ok(())
}
