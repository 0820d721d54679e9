//! `erase`: removes a personal value, or flows, from every store of the mesh.

mod events;
mod mixed;
mod report;
mod side_streams;
mod stores;
mod value;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::bail;
use capture::erasure::{Order, Plan, Query, Request, Search, state_id};
use capture::personal::Needle;
use clap::{ArgGroup, Args};
use cli_base::clock;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Escaped, Format, say};
use client::broker::Broker;
use client::declarations;
use client::operation;
use client::selection::Selection;
use envelope::ids;
use project::permissions::OPERATOR;
use uuid::Uuid;

use crate::commands::flows::name::FlowName;
use report::Report;
use stores::{Stores, Survey};

/// The longest requester and reason.
const RECORDED_CHARS_MAX: usize = 500;

/// The arguments of `erase`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("data").required(true).args(["value", "value_file", "flow"])))]
#[command(mut_arg("operation_id", |id| id.help("The id to record, such as that of an interrupted erasure [default: a new id]")))]
#[command(after_help = include_str!("erase/help.txt"))]
pub(crate) struct Erase {
    /// A value that identifies a person, such as a customer id or a mail address; every flow in which it is a whole value is erased
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Read the value from a file, which keeps it out of the shell's history and the process list
    #[arg(long, value_name = "FILE")]
    value_file: Option<PathBuf>,
    /// A field in which the value means the person, as the preview names it; several may be separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "flow")]
    field: Vec<String>,
    /// A flow, by its id or the key that started it; may be repeated
    #[arg(long, value_name = "KEY")]
    flow: Vec<FlowName>,
    /// Also erase what holds a similar text, by the id that the preview gives it; several may be separated by commas
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    also: Vec<String>,
    /// The reason to record, such as a ticket; it must not hold the value
    #[arg(long, value_name = "TEXT", default_value = "")]
    because: String,
    /// Also erase open flows and unfinished work; they are neither finished nor compensated
    #[arg(long)]
    force: bool,
    /// Erase this flow whole, although it holds several things that have the same key; may be repeated
    #[arg(long, value_name = "FLOW_ID")]
    mixed: Vec<Uuid>,
    /// Leave out a service that is gone, or mesh-observer in a mesh without one; may be repeated
    #[arg(long, value_name = "SERVICE")]
    skip: Vec<String>,
    #[command(flatten)]
    order: operation::Order,
}

impl Erase {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let mut plan = self.plan()?;
        let broker = Broker::connect(&selection.resolve()?, OPERATOR).await?;
        let declarations = declarations::of_mesh(&broker, selection.project()?.as_ref()).await?;
        let stores = Stores::discover(&broker, &declarations, &self.skip).await?;
        let ambiguous = ambiguous_value(&plan)?;
        let mut keys: Vec<String> = ambiguous.iter().cloned().collect();
        for name in &self.flow {
            let name = name.look_up(&broker).await?;
            plan.query.flows.insert(name.id());
            // A saga's state outlives the events, so the services may still know the key's flow.
            plan.query.events.extend(name.unknown_key().map(state_id));
            keys.extend(name.unknown_key().map(str::to_owned));
        }
        let survey = stores.survey_whole_flows(&mut plan).await?;
        let fields = survey.sightings.all_fields();
        if ambiguous.is_some() && self.field.is_empty() && !self.order.dry_run {
            refuse_different_fields(&fields)?;
        }
        refuse_namesakes(&survey, &keys)?;
        self.refuse_mixed_flows(&survey)?;
        for field in self.field.iter().filter(|field| !fields.contains(*field)) {
            say(format_args!("--field {} selects nothing", Escaped(field)));
        }
        for id in self.also.iter().filter(|id| !survey.sightings.chosen.contains_key(*id)) {
            say(format_args!("--also {} is none of the similar texts, and selects nothing", Escaped(id)));
        }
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
        stores.erase(&plan, &order, &survey).await?;
        let after = stores.survey(&plan).await?;
        let report = preview.erased(id, Report::new(&after, &self.skip));
        format.print(&report)?;
        stores::all_answered(&after.services.missing, "the erasure is not verified")?;
        Ok(Outcome::from_answer(report.is_complete()))
    }

    fn refuse_mixed_flows(&self, survey: &Survey) -> anyhow::Result<()> {
        let mut mixed = survey.events.beginnings.mixed();
        mixed.retain(|flow, _| !self.mixed.contains(flow));
        if mixed.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = mixed.iter().map(|(flow, events)| format!("\n  {flow} has {events}")).collect();
        bail!(
            "nothing was erased, because these flows hold several things with one key, which may be other people's:{}\n\
             Read each with `meshctl flows show FLOW_ID`. Once none of it is needed any more, add --mixed FLOW_ID to erase all of it",
            lines.concat()
        );
    }

    /// Reads and checks the flags.
    fn plan(&self) -> anyhow::Result<Plan> {
        let given = self.value.as_deref().map(value::checked).transpose().map_err(Failure::usage)?;
        let value = given.or(self.value_file.as_deref().map(value::of_file).transpose()?);
        let query = Query { value, ..Query::default() };
        let request = Request { query, order: None, cursor: None };
        for (flag, text) in [("--who", &self.order.who), ("--because", &self.because)] {
            if text.chars().count() > RECORDED_CHARS_MAX || Search::new(&request)?.resembles(text) {
                return Err(Failure::usage(format!(
                    "{flag} is recorded, so it must not hold the value or more than {RECORDED_CHARS_MAX} characters"
                )));
            }
        }
        let mut plan = Plan::default();
        plan.query = request.query;
        plan.also = self.also.iter().cloned().collect();
        plan.fields = self.field.iter().cloned().collect();
        Ok(plan)
    }
}

/// The value, if it may mean different things in different places, as the number of a customer and of an order does.
fn ambiguous_value(plan: &Plan) -> anyhow::Result<Option<String>> {
    let Some(value) = &plan.query.value else { return Ok(None) };
    Ok((!Needle::new(value)?.is_unique()).then(|| value.clone()))
}

fn refuse_different_fields(fields: &BTreeSet<String>) -> anyhow::Result<()> {
    if fields.len() <= 1 {
        return Ok(());
    }
    let lines: Vec<String> = fields.iter().map(|field| format!("\n  {}", Escaped(field))).collect();
    Err(Failure::usage(format!(
        "nothing was erased, because the value is in different fields, and may be another person's in some:{}\n\
         Name those in which it means your person with --field NAME, and check the result with --dry-run",
        lines.concat()
    )))
}

/// Refuses a key that has led to several flows, such as those of user 1 and of order 1.
fn refuse_namesakes(survey: &Survey, keys: &[String]) -> anyhow::Result<()> {
    let flows = survey.total().flows;
    for key in keys {
        let lines: Vec<String> = flows.range(ids::namesakes(ids::flow(key))).map(|id| format!("\n  {id}")).collect();
        if lines.len() > 1 {
            return Err(Failure::usage(format!(
                "nothing was erased, because these flows have the same key, and may be different people's:{}\n\
                 Preview each with --flow FLOW_ID --dry-run, and erase your person's by its id",
                lines.concat()
            )));
        }
    }
    Ok(())
}
