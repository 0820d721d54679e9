//! `subscribers retire`: ends the declaration of a subscriber that no build has any more, and discards its deliveries.

use std::fmt;

use anyhow::{Context, bail, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cli_base::confirm::confirm;
use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format, say};
use client::broker::Broker;
use client::declarations::{Installed, store};
use client::operation::{Details, Order};
use client::replicas::Replicas;
use client::{STREAM, consumers, control, dead_letters};
use deploy::subscribers;
use project::nats::config::without_server_notes;
use project::nats::{AssetKind, Config};
use protocol::dead::{Filter, PreviewRequest};
use protocol::nats::{DECLARATIONS_AGE_MAX, DeclaredSubscriber};
use protocol::operation::Action;
use serde::Serialize;

use super::named::{NO_REASON, Named};

/// The arguments of `subscribers retire`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    named: Named,
    /// The reason to record with the discarded deliveries
    #[arg(long, value_name = "TEXT", default_value = NO_REASON, value_parser = NonEmptyStringValueParser::new())]
    because: String,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

/// A subscriber to retire, with the record that its discarded deliveries get.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retirement<'a> {
    pub(crate) service: &'a str,
    pub(crate) subscriber: &'a str,
    pub(crate) who: &'a str,
    pub(crate) because: &'a str,
}

/// The result of a retirement.
#[derive(Debug, Serialize)]
pub(crate) struct Retired {
    service: String,
    subscriber: String,
    removed_filters: Vec<String>,
    discarded: u64,
}

impl Arguments {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Named { service, subscriber, who } = &self.named;
        let declared = consumers::durable(broker, service).await?.subscribers();
        let installed = store::read(broker).await?;
        let name = Escaped(subscriber);
        if let Some((owner, file)) = installed_file(&installed, service)
            && DeclaredSubscriber::all(file).contains_key(subscriber)
        {
            bail!(
                "the declarations that {owner} installed still have {service}/{name}: remove it from the code, run \
                 `meshctl sync`, and apply and deploy that first"
            );
        }
        let having = Replicas::of(broker, service).await?.having(subscriber);
        ensure!(having == 0, "{service}/{name} still runs on {having} replica(s): deploy a build without it first");
        let waiting = dead_letters::of_subscriber(broker, service, subscriber).await;
        let waiting = waiting.map_err(|error| error.during(format!("cannot list the dead letters of {service}")))?;
        // Deliveries without an entry are left by a retirement that was interrupted.
        if !declared.contains_key(subscriber) && waiting.letters.is_empty() {
            let names = Vec::from_iter(declared.into_keys()).join(", ");
            bail!("there is no subscriber {subscriber:?} to retire; the consumer {service} declares [{names}]");
        }
        let what = format!("retire {service}/{name} and discard its {} waiting deliveries", waiting.count());
        if !confirm(&broker.mesh, &what, waiting.letters.len() as u64, self.yes)? {
            say("nothing was done");
            return Ok(Outcome::No);
        }
        let retirement = Retirement { service, subscriber, who, because: &self.because };
        format.print(&retirement.run(broker, &installed).await?)?;
        Ok(Outcome::Yes)
    }
}

/// The owner of a service's consumer, and the configuration that it last applied.
fn installed_file<'a>(installed: &'a Installed, service: &str) -> Option<(&'a str, &'a Config)> {
    let record = installed.owner_of(AssetKind::Consumer, service)?;
    Some((record.owner.as_str(), record.nats.consumers.get(service)?))
}

impl Retirement<'_> {
    /// Removes the entry first, so that no replica parks a delivery after the discard.
    pub(crate) async fn run(self, broker: &Broker, installed: &Installed) -> anyhow::Result<Retired> {
        let Self { service, subscriber, .. } = self;
        let info = consumers::durable(broker, service).await?;
        let mut removed_filters = Vec::new();
        if let Some(live) = info.config.as_object().filter(|_| info.subscribers().contains_key(subscriber)) {
            let mut config = without_server_notes(live);
            let file = installed_file(installed, service).map(|(_, file)| file);
            removed_filters = subscribers::retire(&mut config, subscriber, file);
            let updated = consumers::put(broker, STREAM, service, "update", &config).await;
            updated.map_err(|error| error.during(format!("cannot update the consumer {service}")))?;
            tokio::time::sleep(DECLARATIONS_AGE_MAX).await;
        }
        let discarded = self.discard(broker).await.with_context(|| {
            let name = Escaped(subscriber);
            format!("{service}/{name} is retired, but to discard its deliveries, retire it again")
        })?;
        Ok(Retired { service: service.to_owned(), subscriber: subscriber.to_owned(), removed_filters, discarded })
    }

    /// One operation takes a limited number of deliveries, so this repeats until none is left.
    async fn discard(self, broker: &Broker) -> anyhow::Result<u64> {
        let order = Order { yes: true, dry_run: false, who: self.who.to_owned(), operation_id: None };
        let filter = Filter { subscriber: Some(self.subscriber.to_owned()), ..Filter::default() };
        let request = PreviewRequest { action: Action::Discard, filter };
        let mut discarded = 0;
        loop {
            let preview = control::ask(broker, self.service, &request);
            let Some(token) = preview.await.map_err(|error| error.during(self.service))?.token else {
                return Ok(discarded);
            };
            let details = Details { action: Action::Discard, token, reason: self.because, rate_per_second: None };
            let operation = order.begin(broker, self.service, details).await?;
            ensure!(operation.is_right() && operation.total > 0, "{operation}");
            discarded += operation.total;
        }
    }
}

impl fmt::Display for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, subscriber, removed_filters, discarded } = self;
        write!(f, "{service}/{} is retired; {discarded} deliveries were discarded", Escaped(subscriber))?;
        removed_filters.iter().try_for_each(|filter| write!(f, "\n  the filter {filter} is removed"))
    }
}
