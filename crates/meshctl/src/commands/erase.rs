//! `erase`: removes a personal value, or flows, from every store of the mesh.

mod events;
mod report;
mod side_streams;
mod stores;

use std::path::PathBuf;

use anyhow::bail;
use clap::{ArgGroup, Args};
use replay::erasure::{Order, Query};
use replay::personal::Needle;

use crate::base::confirm::confirm;
use crate::base::outcome::{Failure, Outcome};
use crate::base::output::{Format, say};
use crate::base::{clock, json, text};
use crate::client::broker::Broker;
use crate::client::operation;
use crate::client::selection::Selection;
use crate::commands::flows::name::FlowName;
use crate::declarations;
use crate::project::permissions::OPERATOR;
use report::Report;
use stores::Stores;

/// The longest requester and reason.
const RECORDED_CHARS_MAX: usize = 500;

/// The arguments of `erase`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("data").required(true).args(["value", "value_file", "flow"])))]
#[command(mut_arg("operation_id", |id| id.help("The id to record, such as that of an interrupted erasure [default: a new id]")))]
pub(crate) struct Erase {
    /// A value that identifies a person, such as a customer id or a mail address; every flow that holds it is erased
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Read the value from a file, which keeps it out of the shell's history and the process list
    #[arg(long, value_name = "FILE")]
    value_file: Option<PathBuf>,
    /// A flow, by its id or the key that started it; may be repeated
    #[arg(long, value_name = "KEY")]
    flow: Vec<FlowName>,
    /// The reason to record, such as a ticket; it must not hold the value
    #[arg(long, value_name = "TEXT", default_value = "")]
    because: String,
    /// Also erase open flows and unfinished work; they are neither finished nor compensated
    #[arg(long)]
    force: bool,
    /// Leave out a service that is gone, or mesh-observer in a mesh without one; may be repeated
    #[arg(long, value_name = "SERVICE")]
    skip: Vec<String>,
    #[command(flatten)]
    order: operation::Order,
}

impl Erase {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let mut query = self.query()?;
        let broker = Broker::connect(&selection.resolve()?, OPERATOR).await?;
        let declarations = declarations::of_mesh(&broker, selection.project()?.as_ref()).await?;
        let stores = Stores::discover(&broker, &declarations, &self.skip).await?;
        let survey = stores.survey_whole_flows(&mut query).await?;
        let preview = Report::new(&survey, &self.skip);
        let is_refused = !survey.open.is_empty() && !self.force;
        if self.order.dry_run || is_refused || !survey.services.missing.is_nothing() {
            format.print(&preview)?;
            stores::all_answered(&survey.services.missing, "nothing was erased")?;
            if self.order.dry_run {
                return Ok(Outcome::Yes);
            }
            bail!("nothing was erased, because some of it is still open: let it finish, or pass --force");
        }
        let records = preview.records();
        if records > 0 && !self.order.yes {
            say(&preview);
            if !confirm(&broker.mesh, &format!("erase {records} records for good"), records, false)? {
                say("nothing was done");
                return Ok(Outcome::No);
            }
        }
        let id = self.order.operation_id.unwrap_or_else(clock::draw_id);
        let head = survey.events.head.clone();
        let order = Order { id, who: self.order.who, reason: self.because, force: self.force, head };
        stores.erase(&query, order, &survey).await?;
        let after = stores.survey(&query).await?;
        let report = preview.erased(id, Report::new(&after, &self.skip));
        format.print(&report)?;
        stores::all_answered(&after.services.missing, "the erasure is not verified")?;
        Ok(Outcome::from_answer(report.is_complete()))
    }

    /// Reads and checks the flags.
    fn query(&self) -> anyhow::Result<Query> {
        let mut value = self.value.clone();
        if let Some(file) = &self.value_file {
            let read = text::decode(&json::read_bytes(file)?);
            value = Some(read.map_err(|_| Failure::usage(format!("{} is not a text file", file.display())))?);
        }
        let needle = value.as_deref().map(Needle::new).transpose().map_err(|why| Failure::usage(why.to_string()))?;
        for (flag, text) in [("--who", &self.order.who), ("--because", &self.because)] {
            if text.chars().count() > RECORDED_CHARS_MAX || needle.iter().any(|needle| needle.is_in(text.as_bytes())) {
                return Err(Failure::usage(format!(
                    "{flag} is recorded, so it must not hold the value or more than {RECORDED_CHARS_MAX} characters"
                )));
            }
        }
        let value = value.map(|value| value.trim().to_owned());
        Ok(Query { value, flows: self.flow.iter().map(FlowName::id).collect(), ..Query::default() })
    }
}
