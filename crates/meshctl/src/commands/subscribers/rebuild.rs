//! `subscribers rebuild`: preview, confirm, start and follow. The service does the work, so the command can be interrupted.

use std::fmt;
use std::time::Duration;

use clap::Args;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Escaped, Format, Progress, say};
use client::broker::Broker;
use protocol::Reply;
use protocol::rebuild::{Gaps, Preview, PreviewRequest, Rebuild, ShowRequest, StartRequest, State};
use tokio::time::{Instant, sleep};

use super::named::{NO_REASON, Named};
use crate::commands::received::Received;

const POLL: Duration = Duration::from_millis(250);

/// How long the command follows a rebuild that makes no progress.
const STALLED_AFTER: Duration = Duration::from_secs(300);

/// The arguments of `subscribers rebuild`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    named: Named,
    /// The reason to record
    #[arg(long, value_name = "TEXT", default_value = NO_REASON)]
    because: String,
    /// Rebuild even if the stream no longer reaches back to its start; the effects of the missing events are lost
    #[arg(long)]
    partial: bool,
    /// Rebuild even if some of its events were erased; their effects are lost, also from sums
    #[arg(long)]
    force: bool,
    /// Start over if a rebuild is running, instead of following it
    #[arg(long)]
    restart: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Show what would be done, and change nothing
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

type Previewed = Received<Reply<Preview>>;
type Shown = Received<Reply<Rebuild>>;

impl Arguments {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let request = PreviewRequest { subscriber: self.named.subscriber.clone() };
        let preview: Previewed = self.named.ask(broker, &request).await?;
        if self.dry_run {
            format.print(&preview)?;
            return Ok(Outcome::Yes);
        }
        say(&preview);
        let is_running = preview.content.latest.as_ref().is_some_and(|latest| latest.state.is_running());
        if (self.restart || !is_running) && !self.start(broker, &preview.content).await? {
            say("nothing was done");
            return Ok(Outcome::No);
        }
        let ended = self.follow(broker).await?;
        format.print(&ended)?;
        Ok(Outcome::from_answer(ended.content.state == State::Finished && ended.content.set_aside == 0))
    }

    /// Returns false if the user declines.
    async fn start(&self, broker: &Broker, preview: &Preview) -> anyhow::Result<bool> {
        let Named { service, subscriber, who } = self.named.clone();
        anyhow::ensure!(
            preview.lost == 0 || self.partial,
            "a rebuild would lose the effects of the missing events: pass --partial to accept that"
        );
        anyhow::ensure!(
            preview.gaps.total() == 0 || self.force,
            "a rebuild would lose the effects of the erased events: pass --force to accept that"
        );
        let what = format!("reset {service}/{subscriber} and rebuild it from {} messages", preview.messages);
        if !confirm(&broker.mesh, &what, preview.messages, self.yes)? {
            return Ok(false);
        }
        let run = preview.latest.as_ref().map_or(1, |latest| latest.run + 1);
        let partial = self.partial || self.force;
        let request = StartRequest { subscriber, run, who, reason: self.because.clone(), partial };
        self.named.ask::<Shown>(broker, &request).await.map(|_| true)
    }

    /// Polls until the rebuild has ended or is paused. The service may restart meanwhile.
    async fn follow(&self, broker: &Broker) -> anyhow::Result<Shown> {
        const STEPS: u64 = 1_000;
        let request = ShowRequest { subscriber: self.named.subscriber.clone() };
        let mut bar = Progress::new("rebuilding", STEPS);
        let mut done = 0;
        let mut moved_at = Instant::now();
        let mut reported = None;
        while moved_at.elapsed() < STALLED_AFTER {
            let trouble = match self.named.ask::<Shown>(broker, &request).await {
                Ok(shown) if !shown.content.state.is_running() || shown.content.paused => return Ok(shown),
                Ok(shown) => {
                    if std::mem::replace(&mut done, shown.content.done) != shown.content.done {
                        moved_at = Instant::now();
                    }
                    bar.at(done * STEPS / shown.content.total.max(1));
                    shown.parsed.content.error
                }
                Err(error) => Some(format!("{error:#}")),
            };
            if let Some(why) = trouble.as_ref().filter(|_| trouble != reported) {
                say(format_args!("waiting: {}", Escaped(why)));
            }
            reported = trouble;
            sleep(POLL).await;
        }
        Err(Failure::unreachable(
            "the rebuild makes no progress; the service keeps trying, and this command follows it again",
        ))
    }
}

impl fmt::Display for Previewed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Preview { event, messages, other_versions, lost, reaches_back_to, latest, gaps, subscribers } =
            &self.content;
        if let together @ [_, _, ..] = &subscribers[..] {
            writeln!(
                f,
                "these subscribers fill one read model, and are rebuilt together: {}",
                Escaped(&together.join(", "))
            )?;
        }
        write!(f, "the stream holds {messages} messages of {event}")?;
        if *other_versions > 0 {
            write!(
                f,
                "\n{other_versions} more have a major version that the subscriber does not read; \
                 each becomes a dead letter, unless it was also published in a version that it reads"
            )?;
        }
        if *lost > 0 {
            write!(f, "\nthe stream no longer reaches back to its start: its first {lost} messages are gone")?;
            reaches_back_to.iter().try_for_each(|time| write!(f, ", and it begins at {time}"))?;
        }
        let Gaps { erased, unknown } = *gaps;
        if erased > 0 {
            write!(f, "\n{erased} more were erased: the rebuilt tables will lack them, also in their sums")?;
        }
        if unknown > 0 {
            write!(f, "\n{unknown} messages of unknown types were deleted, and may have been among them")?;
        }
        let mut running = latest.iter().filter(|latest| latest.state.is_running());
        running
            .try_for_each(|it| write!(f, "\nrebuild {} is running, requested by {}", it.run, Escaped(&it.requested_by)))
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rebuild { run, state, set_aside, error, .. } = &self.content;
        match state {
            State::Finished if *set_aside == 0 => write!(f, "rebuild {run} has finished"),
            State::Finished => write!(
                f,
                "rebuild {run} has finished; {set_aside} events became dead letters: `meshctl dead list --service {}`",
                self.service
            ),
            State::Failed => {
                write!(f, "rebuild {run} has changed nothing: {}", Escaped(error.as_deref().unwrap_or_default()))
            }
            _ => write!(
                f,
                "rebuild {run} waits, because a subscriber is paused: `meshctl subscribers resume` continues it"
            ),
        }
    }
}
