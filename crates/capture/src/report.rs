//! The result of replaying one flow, for people and as JSON.

use std::fmt;

use envelope::json::Json;
use serde::Serialize;
use uuid::Uuid;

use crate::escape::plain;
use crate::secrets;
use crate::{Delivery, Difference, Ending, Flow, GapCause, Header, Missing, Replayed, Services, StoredEvent, compare};

/// Further differences that the text lists after the first.
const LISTED_MAX: usize = 8;

/// One flow, captured and replayed.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct FlowReport {
    /// The flow.
    pub flow_id: Uuid,
    /// Whether nothing differs.
    pub same: bool,
    /// In causal order.
    pub differences: Vec<Difference>,
    /// Data that the file lacks and that may explain the first difference.
    pub likely_cause: Option<String>,
    /// The inputs of the first difference that the file lacks. If there are any, the replay cannot tell whether the code differs.
    pub missing: Vec<Missing>,
    /// Whether this replay, or an earlier one on the same rows, has given the captured result.
    pub reproduced: bool,
    /// The fields whose values were not compared, because they differ from run to run.
    pub varying: Vec<String>,
    /// Whether a service has a database, and the file does not say what the flow writes there.
    pub only_events: bool,
    /// Sentences that say how far the result can be trusted.
    pub remarks: Vec<String>,
    /// The captured timeline.
    pub captured: Vec<Row>,
    /// The replayed timeline.
    pub replayed: Vec<Row>,
    /// The state of the captured flow, if its declaration is known.
    pub captured_state: Option<String>,
    /// How the replayed flow ended.
    pub replayed_state: Option<String>,
}

/// One event of a timeline.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Row {
    /// Its id.
    pub id: Uuid,
    /// Its type.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The subscriber, operation or timer that published it.
    pub emitter: String,
    /// Its deliveries that did not end in plain success.
    pub deliveries: Vec<Delivery>,
}

impl FlowReport {
    /// Compares a replay with its capture.
    pub fn new(captured: &Flow, header: Option<&Header>, replayed: &Replayed, services: &Services) -> Self {
        let differences = compare(captured, header, replayed, services);
        let missing = differences.first().and_then(|first| Missing::in_file(first, captured, header, services));
        Self {
            flow_id: captured.id,
            same: differences.is_empty(),
            likely_cause: differences.first().and_then(|first| likely_cause(first, captured, header, services)),
            missing: Vec::from_iter(missing),
            reproduced: differences.is_empty(),
            varying: Vec::from_iter(captured.notes().varying),
            only_events: false,
            remarks: requests_that_lack_a_secret(captured, replayed),
            differences,
            captured: rows(captured),
            replayed: rows(&replayed.flow),
            captured_state: None,
            replayed_state: None,
        }
    }

    /// Adds differences in the rows that the steps have written. They follow those of the events, which usually explain them.
    pub fn add_differences(&mut self, in_rows: Vec<Difference>) {
        self.differences.extend(in_rows);
        self.same = self.differences.is_empty();
        self.reproduced = self.same;
    }

    /// Both timelines, each event on one line with its counterpart.
    fn side_by_side(&self) -> Vec<(char, String, String)> {
        let find = |rows: &[Row], id: Uuid| rows.iter().find(|row| row.id == id).map(cell).unwrap_or_default();
        let new = self.replayed.iter().filter(|row| !self.captured.iter().any(|old| old.id == row.id));
        let mut lines = vec![(' ', "CAPTURED".to_owned(), "REPLAYED".to_owned())];
        for id in self.captured.iter().chain(new).map(|row| row.id) {
            let left = find(&self.captured, id);
            let right = find(&self.replayed, id);
            let mark = if self.differences.iter().any(|difference| difference.event_id == id) { '!' } else { ' ' };
            for line in 0..left.len().max(right.len()) {
                let text = |cell: &[String]| cell.get(line).cloned().unwrap_or_default();
                lines.push((if line == 0 { mark } else { ' ' }, text(&left), text(&right)));
            }
        }
        if let (Some(before), Some(after)) = (&self.captured_state, &self.replayed_state) {
            lines.push((' ', format!("= {before}"), format!("= {after}")));
        }
        lines
    }
}

fn requests_that_lack_a_secret(captured: &Flow, replayed: &Replayed) -> Vec<String> {
    let remark = |id: &Uuid| {
        let event = captured.event(*id)?;
        let requests = captured.sections(event.service()).requests;
        let record = requests.iter().find(|record| record["mesh.event"] == id.to_string())?;
        let operation = format!("{}/{}", event.service(), event.emitter());
        secrets::has_string(record, secrets::REDACTED).then(|| {
            format!("{operation} refused its request, which lacks a secret, so its events are those of the file")
        })
    };
    replayed.not_run.iter().filter_map(remark).collect()
}

fn rows(flow: &Flow) -> Vec<Row> {
    let row = |event: &StoredEvent| {
        let first = flow.events.iter().find(|it| it.occurrence() == event.occurrence()).map(StoredEvent::id);
        let is_shown = |it: &&Delivery| it.event == event.occurrence() && it.ending != Ending::Handled;
        let mut deliveries: Vec<Delivery> =
            flow.deliveries.iter().filter(is_shown).filter(|_| first == Some(event.id())).cloned().collect();
        deliveries.sort_by(|a, b| (&a.service, &a.subscriber).cmp(&(&b.service, &b.subscriber)));
        let event_type = event.metadata().event_type.to_string();
        Row { id: event.id(), event_type, emitter: event.emitter().to_owned(), deliveries }
    };
    flow.events.iter().map(row).collect()
}

fn cell(row: &Row) -> Vec<String> {
    let delivery = |it: &Delivery| plain(&format!("  {}/{}: {it}", it.service, it.subscriber));
    std::iter::once(row.event_type.clone()).chain(row.deliveries.iter().map(delivery)).collect()
}

fn likely_cause(first: &Difference, captured: &Flow, header: Option<&Header>, services: &Services) -> Option<String> {
    let service = &first.service;
    if captured.orphans().next().is_some() {
        return Some("the file lacks earlier events of this flow, which the services had handled".to_owned());
    }
    if captured.is_started_by_another() {
        return Some(format!(
            "if {service} has not changed: another flow started this one, and its rows are missing; capture that flow"
        ));
    }
    let has_state = services.get(service)?.as_ref().is_some_and(|description| description.has_state);
    let mut gaps = header.iter().flat_map(|header| &header.gaps);
    let why = match header {
        _ if !captured.newer_tables(service).is_empty() => {
            return Some(format!(
                "if {service} has not changed: its rows are as of the capture, not as the flow found them"
            ));
        }
        _ if !has_state => "it names no table for captures",
        _ if captured.states.contains_key(service) => return None,
        None => "a plain event log holds none",
        Some(_) => {
            let is_its = |gap: &&crate::Gap| gap.service.as_ref() == Some(service) && gap.cause != GapCause::Expired;
            gaps.find(is_its).map(|_| "it could not be captured")?
        }
    };
    Some(format!(
        "{service} ran without its state, as {why}; --from {service}=DUMP or --load {service}=FILE.sql fills its tables"
    ))
}

impl Difference {
    /// The captured and the replayed value, as text.
    pub fn values(&self) -> [String; 2] {
        let absent = match self.field.as_str() {
            "type" => "(not published)",
            "delivery" => "(not delivered)",
            field if field.starts_with(Self::ROWS) => "(not written)",
            _ => "(absent)",
        };
        [&self.exact_captured, &self.exact_replayed].map(|value| match value {
            Json::Null => absent.to_owned(),
            Json::String(text) if !self.field.starts_with("data") => plain(text),
            value => plain(&value.to_string()),
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, subscriber, event, field, .. } = self;
        f.write_str(&plain(&format!("service {service}, subscriber {subscriber}, event {event}, field {field}")))
    }
}

impl fmt::Display for FlowReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.differences.first() {
            None => writeln!(f, "flow {}: the same", self.flow_id)?,
            Some(first) => {
                let [captured, replayed] = first.values();
                let verdict = if self.missing.is_empty() { " differs in" } else { ": cannot tell, from" };
                writeln!(f, "flow {}{verdict} {first}", self.flow_id)?;
                writeln!(f, "  captured: {captured}\n  replayed: {replayed}")?;
                first.error.iter().try_for_each(|error| writeln!(f, "  it could not be redone: {}", plain(error)))?;
                for Missing { what, remedy } in &self.missing {
                    writeln!(f, "  the capture lacks {}\n    to supply it, {}", plain(what), plain(remedy))?;
                }
                if let Some(cause) = self.likely_cause.as_ref().filter(|_| self.missing.is_empty() && !self.reproduced)
                {
                    writeln!(f, "  likely cause: {}", plain(cause))?;
                }
            }
        }
        self.remarks.iter().try_for_each(|remark| writeln!(f, "  {}", plain(remark)))?;
        if !self.varying.is_empty() {
            writeln!(f, "  not compared, as they differ from run to run: {}", plain(&self.varying.join(", ")))?;
        }
        let lines = self.side_by_side();
        let width = lines.iter().map(|(_, left, _)| left.chars().count()).max().unwrap_or_default();
        writeln!(f)?;
        for (mark, left, right) in lines {
            writeln!(f, "{}", format!("{mark} {left:<width$}    {right}").trim_end())?;
        }
        let later = self.differences.get(1..).unwrap_or_default();
        if !later.is_empty() {
            writeln!(f, "\nand after that:")?;
        }
        for difference in later.iter().take(LISTED_MAX) {
            let [captured, replayed] = difference.values();
            writeln!(f, "  {difference}: {captured}, now {replayed}")?;
        }
        if later.len() > LISTED_MAX {
            writeln!(f, "  and {} more, which --json lists", later.len() - LISTED_MAX)?;
        }
        Ok(())
    }
}
