//! `dead redrive` and `dead discard`: preview, confirm, start and poll.

use clap::Args;
use cli_base::confirm::confirm;
use cli_base::outcome::Outcome;
use cli_base::output::{Format, say};
use client::broker::Broker;
use client::operation::{Details, Order};
use protocol::dead::PreviewRequest;
use protocol::operation::Action;

use super::preview::{Preview, Previews};
use super::select::{DeadLetterId, Filter};

/// The reason that is recorded when none is given.
const NO_REASON: &str = "none given";

/// The arguments of `dead redrive`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Redrive {
    #[command(flatten)]
    selection: Selection,
    /// The reason to record
    #[arg(long, value_name = "TEXT", default_value = NO_REASON)]
    because: String,
    /// Dead letters per second, for each service
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rate: u16,
    /// Run the handlers on the live data, roll back, and show their outcomes and events; exits 1 unless all would succeed
    #[arg(long, conflicts_with_all = ["dry_run", "operation_id"])]
    rehearse: bool,
    #[command(flatten)]
    order: Order,
}

/// The arguments of `dead discard`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Discard {
    #[command(flatten)]
    selection: Selection,
    /// The reason to record
    #[arg(long, value_name = "TEXT")]
    because: String,
    #[command(flatten)]
    order: Order,
}

/// Selects dead letters by id or by filter.
#[derive(Debug, Clone, Args)]
struct Selection {
    /// Dead letters by service and id, e.g. payments/17
    letters: Vec<DeadLetterId>,
    #[command(flatten)]
    filter: Filter,
    /// Select every dead or parked delivery
    #[arg(long, conflicts_with = "letters")]
    all: bool,
}

/// A redrive or a discard.
struct Task<'a> {
    action: Action,
    because: &'a str,
    rate: Option<u16>,
    selection: &'a Selection,
    order: &'a Order,
}

impl Redrive {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Self { selection, because, rate, rehearse, order } = &self;
        if *rehearse {
            let (filters, missing) = selection.filter.by_service(broker, &selection.letters, selection.all).await?;
            return super::rehearse::run(broker, filters, missing, format).await;
        }
        Task { action: Action::Redrive, because, rate: Some(*rate), selection, order }.run(broker, format).await
    }
}

impl Discard {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Self { selection, because, order } = &self;
        Task { action: Action::Discard, because, rate: None, selection, order }.run(broker, format).await
    }
}

impl Task<'_> {
    async fn run(&self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Selection { letters, filter, all } = self.selection;
        let (filters, missing) = filter.by_service(broker, letters, *all).await?;
        let action = self.action;
        let requests =
            filters.into_iter().map(|(service, filter)| (service, PreviewRequest { action, filter })).collect();
        let (asked, mut work) = self.order.look::<Preview>(broker, requests, missing).await?;
        let previews = Previews(asked.answered.into_values().collect());
        let missing = asked.missing;
        if self.order.dry_run {
            format.print(&previews)?;
            return missing.ended(Outcome::Yes);
        }
        let count = previews.eligible();
        if count > 0 || previews.leave_something() {
            say(previews.to_string().trim_end());
        }
        if count > 0
            && !confirm(&broker.mesh, &format!("{} {count} dead letters", action.as_str()), count, self.order.yes)?
        {
            say("nothing was done");
            return Ok(Outcome::No);
        }
        for preview in &previews.0 {
            let Some(token) = preview.content.token else { continue };
            let details = Details { action, token, reason: self.because, rate_per_second: self.rate };
            work.add(self.order.begin(broker, &preview.service, details).await);
        }
        work.follow(broker).await;
        let all_right = work.tell(format)?;
        missing.ended(Outcome::from_answer(all_right && !previews.leave_something()))
    }
}
