//! `streams accept-gap`: lets a service go on after events that it may have missed.

use std::fmt;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cli_base::clock;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::broker::Broker;
use client::{STREAM, control};
use protocol::Reply;
use protocol::gap::{Acceptance, Gap};
use serde::Serialize;

use crate::retention;

/// How often, and after which pause, the replicas are asked until they have seen where the stream now begins.
const ASKS_MAX: u32 = 30;
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// The arguments of `streams accept-gap`.
#[derive(Debug, Clone, Args)]
pub struct AcceptGap {
    /// The service
    pub service: String,
    /// The reason to record, such as how you have made up for the events
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub because: String,
    /// The name to record as the requester
    #[arg(long, value_name = "NAME", env = "USER", hide_env = true, default_value = "operator")]
    pub who: String,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Serialize)]
struct Accepted {
    service: String,
    #[serde(flatten)]
    acceptance: Acceptance,
}

impl AcceptGap {
    pub(crate) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Some(gap) = self.reported(broker).await? else {
            say(format_args!("{} reports no gap", self.service));
            return Ok(Outcome::No);
        };
        say(gap);
        if !confirm(&broker.mesh, &format!("let {} go on without those events", self.service), 1, self.yes)? {
            say("nothing was done");
            return Ok(Outcome::No);
        }
        // The service's next event is the stream's oldest, and would expire before the replicas have resumed.
        say(retention::retain(broker).await?);
        let gap = self.whole(broker).await?;
        let acceptance = Acceptance { gap, who: self.who, reason: self.because, at: clock::now() };
        let recorded = control::ask_as::<Reply<Acceptance>>(broker, &self.service, &acceptance);
        recorded.await.map_err(|error| error.during(format!("cannot accept the gap of {}", self.service)))?;
        format.print(&Accepted { service: self.service, acceptance })?;
        Ok(Outcome::Yes)
    }

    /// The gap up to where the stream begins now.
    async fn whole(&self, broker: &Broker) -> anyhow::Result<Gap> {
        let stream = broker.stream_info(STREAM).await.map_err(|error| error.during("cannot read the stream"))?;
        for _ in 0..ASKS_MAX {
            match self.reported(broker).await? {
                Some(gap) if gap.next_sequence >= stream.state.first_seq => return Ok(gap),
                Some(_) => tokio::time::sleep(ASK_AGAIN_AFTER).await,
                None => bail!("{} no longer reports a gap, so nothing was accepted", self.service),
            }
        }
        bail!("{} does not see where the stream begins: look in its log, and run this again", self.service)
    }

    async fn reported(&self, broker: &Broker) -> anyhow::Result<Option<Gap>> {
        let replicas = control::statuses(broker, &self.service).await;
        let replicas = replicas.map_err(|error| error.during(format!("cannot ask {}", self.service)))?;
        if replicas.is_empty() {
            return Err(Failure::unreachable(format!("no replica of {} answers: start it first", self.service)));
        }
        Ok(replicas.iter().filter_map(|replica| replica.content.gap).max_by_key(|gap| gap.next_sequence))
    }
}

impl fmt::Display for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gap { from, until, .. } = self.acceptance.gap;
        write!(f, "{} goes on, and has recorded the gap between {from} and {until}", self.service)
    }
}
