//! `flows publish`, `fire`, `unschedule` and `correct`: an operator's acts on flows. Each is previewed and confirmed,
//! and then the owning service carries it out.

mod chosen;
pub(crate) mod correct;
mod event_name;
mod possible;
mod publish;
mod report;
mod schedule;
mod services;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use cli_base::clock;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, Progress, say};
use client::broker::Broker;
use client::declarations;
use client::operation::Order;
use client::selection::Selection;
use flows::operator::{Batch, Status, Subject};
use project::permissions::OPERATOR;
use protocol::act::TEXT_CHARS_MAX;

use chosen::Chosen;
pub(super) use possible::{possible, redrives};
use report::Report;
use services::{Control, unanswered};

/// The flag that names the key of an act.
const KEY_FLAG: &str = "--key";

/// The exit codes section of each subcommand's `--help`.
const EXIT_CODES: &str = "Exit codes:
  0  every act is applied, or would be with --dry-run; its event may be queued behind a blocked key
  1  an act was refused, no flow was selected, or the prompt was declined
  2  the command line cannot be used
  3  the service did not answer: repeat the command with the --operation-id that it printed";

/// The subcommands of `flows` that change a flow.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Publish an event that its service offers to operators, such as a cancellation
    #[command(after_help = EXIT_CODES)]
    Publish {
        #[command(flatten)]
        act: publish::Publish,
        #[command(flatten)]
        request: Request,
    },
    /// Make a scheduled event due now
    #[command(after_help = EXIT_CODES)]
    Fire {
        #[command(flatten)]
        act: schedule::Scheduled,
        #[command(flatten)]
        request: Request,
    },
    /// Cancel a scheduled event
    #[command(after_help = EXIT_CODES)]
    Unschedule {
        #[command(flatten)]
        act: schedule::Scheduled,
        #[command(flatten)]
        request: Request,
    },
    /// Change some values of a saga's state; no step runs, and no handler is told
    #[command(after_help = EXIT_CODES)]
    Correct {
        #[command(flatten)]
        act: correct::Correct,
        #[command(flatten)]
        request: Request,
    },
}

/// The flags that all acts share.
#[derive(Debug, Clone, Args)]
pub(crate) struct Request {
    /// The reason to record, such as a ticket. Every service can read it, so leave out personal data
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    because: Option<String>,
    #[command(flatten)]
    order: Order,
}

impl Verb {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let request = self.checked_request()?;
        let broker = Broker::connect(&selection.resolve()?, OPERATOR).await?;
        let declarations = declarations::of_mesh(&broker, selection.project()?.as_ref()).await?;
        let (wish, flows) = match &self {
            Self::Publish { act, .. } => act.read(&broker, &declarations).await?,
            Self::Fire { act, .. } => {
                act.read(|event| Subject::Fire { event, event_id: None }, &broker, &declarations).await?
            }
            Self::Unschedule { act, .. } => {
                act.read(|event| Subject::Unschedule { event, event_id: None }, &broker, &declarations).await?
            }
            Self::Correct { act, .. } => act.read(&broker, &declarations).await?,
        };
        let id = request.order.operation_id.unwrap_or_else(clock::draw_id);
        let mut batch = Batch::new(id, wish, flows.iter().map(|flow| &flow.target));
        let mut bar = Progress::new("previewing", batch.acts.len() as u64);
        let previewed = batch.preview(&Control(&broker), &declarations.kinds(), move |done| bar.at(done as u64)).await;
        previewed.map_err(|error| unanswered(batch.wish.service(), error))?;
        request.carry_out(&broker, batch, &flows, &declarations.personal_fields, format).await
    }

    /// Checks the flags that clap cannot, before anything is read.
    fn checked_request(&self) -> anyhow::Result<&Request> {
        let (Self::Publish { request, .. }
        | Self::Fire { request, .. }
        | Self::Unschedule { request, .. }
        | Self::Correct { request, .. }) = self;
        for (flag, text) in [("--who", Some(&request.order.who)), ("--because", request.because.as_ref())] {
            if text.is_some_and(|text| text.trim().is_empty() || text.chars().count() > TEXT_CHARS_MAX) {
                return Err(Failure::usage(format!("{flag} is recorded, and takes 1 to {TEXT_CHARS_MAX} characters")));
            }
        }
        if request.order.yes && matches!(self, Self::Correct { act, .. } if act.revision.is_none()) {
            return Err(Failure::usage(
                "--yes needs --revision, so that the correction applies only to the state that you have seen; \
                 `flows show` and --dry-run print it",
            ));
        }
        Ok(request)
    }
}

impl Request {
    async fn carry_out(
        &self,
        broker: &Broker,
        mut batch: Batch,
        flows: &[Chosen],
        personal_fields: &BTreeSet<String>,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let count = batch.acts.iter().filter(|act| act.is_pending()).count() as u64;
        if let Some(because) = self.because.as_deref().filter(|_| !self.order.dry_run && count > 0) {
            say(Report::new(&batch, flows, personal_fields).to_string().trim_end());
            let purpose = batch.wish.purpose();
            let question = if count == 1 { purpose } else { format!("{purpose} {count} times") };
            if !confirm(&broker.mesh, &question, count, self.order.yes)? {
                say("nothing was done");
                return Ok(Outcome::No);
            }
            // The id is printed first, because an act may be applied even if the command is interrupted.
            say(format_args!("operation {}", batch.operation_id));
            let mut bar = Progress::new("applying", count);
            let mut done = 0;
            let progress = |_, _: &_| {
                done += 1;
                bar.at(done);
            };
            batch.apply(&Control(broker), &self.order.who, because, progress).await;
        }
        format.print(&Report::new(&batch, flows, personal_fields))?;
        outcome(&batch)
    }
}

/// The command's result, which is an error unless it is known of every act whether it is applied.
fn outcome(batch: &Batch) -> anyhow::Result<Outcome> {
    let has = |status| batch.acts.iter().any(|act| act.status == status);
    if has(Status::Unknown) {
        return Err(Failure::unreachable(format!(
            "{} did not answer: repeat the command with --operation-id {}, which applies no act twice",
            batch.wish.service(),
            batch.operation_id
        )));
    }
    Ok(Outcome::from_answer(!batch.acts.is_empty() && !has(Status::Refused)))
}
