//! Decides whether a difference is due to the code. No I/O.
//!
//! A sandbox lacks production's rows, clock and variables. So on the same code, a difference says nothing about that code. On other
//! code it counts once the flow has been reproduced: some build has given the captured result in such a sandbox.

use std::collections::{BTreeMap, HashMap};

use capture::{Difference, Flow, FlowReport, Header, Missing, Notes, builds};
use clap::ValueEnum;
use sandbox::servers::Inputs;
use sandbox::writes::Written;
use uuid::Uuid;

const ONLY_NEEDED_ROWS: &str = "the file has only the rows and real values that its code needed; for code that needs others, \
                                replay the capture with `--from`, `--update` and `--standalone`";

/// How a service's code compares with the code that ran a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Code {
    /// It is the code that ran the flows
    Same,
    /// It is other code, even if its digest is the same
    Changed,
}

/// The flows that the build of `--against` has reproduced, each with its notes after that.
pub(super) type Baseline = HashMap<Uuid, Notes>;

/// The rows that the sandbox lacks for a difference.
#[derive(Default)]
pub(super) struct Lacks {
    /// The tables that have probably led to it.
    pub(super) likely: Vec<Missing>,
    /// All tables that its service has read, and that the capture lacks.
    pub(super) possible: Vec<Missing>,
    /// The captured columns that could not be loaded.
    pub(super) columns: Vec<Missing>,
}

/// The uses of a replay's results, besides reporting them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Nothing, since the file cannot be written.
    #[default]
    Report,
    /// It notes in the file what it has reproduced.
    Note,
    /// The same, and it then makes a file that stands alone.
    StandAlone,
    /// It makes them the expected ones.
    Update,
}

/// An earlier run of a flow on this build.
pub(super) struct FirstRun {
    /// None if its events were the captured ones.
    pub(super) flow: Option<Flow>,
    pub(super) written: Written,
}

/// All that is known about a file's flows, besides the result of the current run.
pub(super) struct Evidence<'a> {
    /// The user's word, which outranks the digests.
    word: Option<Code>,
    inputs: BTreeMap<String, Inputs>,
    header: Option<&'a Header>,
    baseline: Option<Baseline>,
    pub(super) purpose: Purpose,
    pub(super) first_runs: HashMap<Uuid, FirstRun>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(
        word: Option<Code>,
        inputs: &BTreeMap<String, Inputs>,
        header: Option<&'a Header>,
        baseline: Option<Baseline>,
    ) -> Self {
        Self { word, inputs: inputs.clone(), header, baseline, purpose: Purpose::Report, first_runs: HashMap::new() }
    }

    pub(super) fn updates(&self) -> bool {
        self.purpose == Purpose::Update
    }

    pub(super) fn has_dump(&self) -> bool {
        self.inputs.values().any(|inputs| inputs.has_dump)
    }

    /// The service's name, and what fills its database.
    pub(super) fn start_of(&self, service: &str) -> String {
        self.inputs.get(service).map_or(service, |inputs| &inputs.start).to_owned()
    }

    /// None if the flow's builds have no digest.
    fn code(&self, flow: &Flow, service: &str) -> Option<Code> {
        let builds = builds::of_service(flow, self.header, service);
        let digests = Vec::from_iter(builds.iter().filter_map(|build| builds::digest_in(build)));
        let is_same = self.inputs.get(service).is_some_and(|own| digests.contains(&own.digest.as_str()));
        if self.word.is_some() || digests.is_empty() {
            return self.word;
        }
        Some(if is_same { Code::Same } else { Code::Changed })
    }

    /// Whether a sandbox has written the expected results without any dump or `--load`. They then follow from the file alone.
    fn follows_from_file(&self, notes: &Notes) -> bool {
        self.header.is_some_and(Header::is_from_replay) && notes.reproduced.is_empty()
    }

    /// The flow's notes, with what the build of `--against` has shown.
    pub(super) fn known_notes(&self, flow: &Flow) -> Notes {
        self.baseline.as_ref().and_then(|baseline| baseline.get(&flow.id)).cloned().unwrap_or_else(|| flow.notes())
    }

    /// Only the code that ran the flow may show that a field varies, or code whose results the user accepts with `--update`.
    pub(super) fn may_vary(&self, flow: &Flow, service: &str) -> bool {
        self.updates() || self.code(flow, service) == Some(Code::Same)
    }

    /// Whether the rows that a service writes now may become the expected ones. No capture has production's, so code that may
    /// have changed could bring a wrong write into the file. The first reproduction of an incident is taken on trust.
    pub(super) fn may_define_writes(&self, flow: &Flow, service: &str) -> bool {
        let is_known = flow.writes().contains_key(&self.start_of(service));
        let notes = self.known_notes(flow);
        let is_first =
            notes.is_incident && !self.follows_from_file(&notes) && !notes.reproduced.contains(&self.start_of(service));
        match self.purpose {
            Purpose::Report => false,
            Purpose::Note => !is_known && self.code(flow, service).map_or(is_first, |code| code == Code::Same),
            Purpose::StandAlone => !is_known,
            Purpose::Update => true,
        }
    }

    /// Whether a second run could show that the first difference is in a value that varies.
    pub(super) fn may_be_chance(&self, report: &FlowReport, flow: &Flow) -> bool {
        // An update also stores new events, whose fields may vary.
        let is_value = |field: &str| {
            self.updates() || field == "key" || field.starts_with("data.") || field.starts_with(Difference::ROWS)
        };
        report.differences.first().is_some_and(|first| is_value(&first.field) && self.may_vary(flow, &first.service))
    }

    /// Adds the fields in which this run differs from the first one.
    pub(super) fn with_varying_fields(&self, flow: &Flow, replayed: &Flow, mut notes: Notes) -> Notes {
        if let Some(first) = self.first_runs.get(&flow.id).and_then(|first| first.flow.as_ref()) {
            notes.varying.extend(capture::varying_fields(first, replayed, |it| self.may_vary(flow, it)));
        }
        notes
    }

    /// The notes of a flow that this sandbox has reproduced.
    pub(super) fn as_reproduced(&self, mut notes: Notes) -> Notes {
        if !self.follows_from_file(&notes) {
            notes.reproduced.extend(self.inputs.values().map(|inputs| inputs.start.clone()));
        }
        notes
    }

    /// The notes of a flow whose expected results come from this sandbox.
    pub(super) fn as_updated(&self, mut notes: Notes) -> Notes {
        let has_rows = self.inputs.iter().any(|(service, inputs)| inputs.start != *service);
        notes.reproduced = self.inputs.values().filter(|_| has_rows).map(|inputs| inputs.start.clone()).collect();
        notes.failures.clear();
        notes
    }

    /// Says in the report whether the flow is reproduced. If the replay cannot tell, `missing` then lists why.
    pub(super) fn judge(&self, report: &mut FlowReport, captured: &Flow, replayed: &Flow, lacks: Lacks) {
        let notes = captured.notes();
        report.remarks.extend(repeated_failures(&notes, replayed));
        let Some(first) = report.differences.first().cloned() else {
            if captured.deliveries.iter().any(|delivery| delivery.ending.is_failure()) {
                report.remarks.push("the failure is reproduced, so a fix will show as a difference".to_owned());
            }
            return;
        };
        let service = &first.service;
        let code = self.code(captured, &first.service);
        let start = self.inputs.get(service).map(|inputs| &inputs.start);
        report.reproduced = self.follows_from_file(&notes) || start.is_some_and(|it| notes.reproduced.contains(it));
        let is_lost_step = first.error.is_some() || ["type", "request"].contains(&first.field.as_str());
        if let Some(id) = Missing::random_id(captured, replayed).filter(|_| is_lost_step && !report.reproduced) {
            report.missing = vec![id];
        } else if code == Some(Code::Same) {
            let rows = if lacks.likely.is_empty() { lacks.possible } else { lacks.likely };
            report.missing.extend(self.outside_the_code(captured, service, rows));
            report.remarks.push(format!("{service} has the code that ran the flow; if not, add `--code changed`"));
        } else if report.reproduced {
            report.missing.retain(|_| first.lacks_call_result());
            if !self.header.is_some_and(Header::is_from_replay) {
                report.remarks.push("the flow was reproduced before, and differs with this code".to_owned());
            }
            report.remarks.extend(lacks.likely.iter().map(|it| format!("but the capture lacks {}", it.what)));
            if self.header.is_some_and(|header| header.builds.contains_key(Header::BY_STANDALONE)) {
                report.remarks.push(ONLY_NEEDED_ROWS.to_owned());
            }
        } else {
            if report.missing.is_empty() {
                report.missing = lacks.likely;
            }
            let may_be_unchanged = code.is_none() || self.baseline.is_some();
            let is_updated = self.header.is_some_and(Header::is_from_replay);
            if is_updated || notes.is_incident && (may_be_unchanged || captured.has_failed()) {
                report.missing.push(self.reproduction(captured, service));
            } else if report.missing.is_empty() && (notes.is_incident || captured.has_failed()) {
                report.remarks.push("the flow was not reproduced before, so the code need not be the cause".to_owned());
            }
        }
        report.missing.extend(lacks.columns);
        if code != Some(Code::Same) && !self.updates() && report.differences.iter().all(|it| it.may_be_the_clock) {
            let what = "the day and the time zone in which it ran, which may explain these dates";
            let remedy = "let the handler take the day from its event, or accept the new dates with `--update`";
            report.missing.push(Missing::new(what, remedy));
        }
    }

    /// Lists what can make the same code give another result.
    fn outside_the_code(&self, flow: &Flow, service: &str, mut rows: Vec<Missing>) -> Vec<Missing> {
        let time = flow.restore_time().map(|time| time.to_string()).unwrap_or_default();
        if let Some(inputs) = self.inputs.get(service).filter(|inputs| inputs.has_dump) {
            rows.extend(inputs.not_restored.iter().cloned());
            let remedy = format!("restore the backup to {time}, and record busy tables as found");
            rows.push(Missing::new("any rows that were written between the dump and the flow's steps", remedy));
            rows.push(Missing::new(
                "the exact position of any sequence, which a recovery leaves up to 32 ahead",
                "call `setval` in a file for `--load`",
            ));
            rows.push(Missing::new(
                "any search_path, time zone or other setting of production's server or role, which no dump holds",
                "set it with `alter database` in the copy that you dump",
            ));
        } else if rows.is_empty() {
            let remedy = format!("restore a backup to {time}, and replay with `--from {service}=DUMP`");
            rows.push(Missing::new(format!("any other rows and sequences of {service}"), remedy));
        }
        rows.push(Missing::new(
            format!("the clock, which showed {time}"),
            "let the handler take the time from its event",
        ));
        rows.push(Missing::new("any variables that only production has", "set them in `replay_env` in mesh.toml"));
        rows
    }

    fn reproduction(&self, flow: &Flow, service: &str) -> Missing {
        if self.header.is_some_and(Header::is_from_replay) {
            return Missing::new("the rows on which it was updated", "give the same `--from` and `--load` as then");
        }
        let builds = Vec::from_iter(builds::of_service(flow, self.header, service)).join(" or ");
        let remedy = match self.baseline {
            Some(_) => "find out why the build of `--against` differs too, by a replay in its folder".to_owned(),
            None => format!(
                "replay it on the build {builds} first, with `--code same`, or name that build with `--against`"
            ),
        };
        Missing::new("a replay that has reproduced the flow on these rows", remedy)
    }
}

/// A capture expects the result after a redrive. These remarks say where a replay has failed as production did before it.
fn repeated_failures(notes: &Notes, replayed: &Flow) -> Vec<String> {
    let mut remarks = Vec::new();
    for failure in &notes.failures {
        let Some(error) = &failure.error else { continue };
        let again =
            replayed.delivery(&failure.service, &failure.subscriber, failure.event).and_then(|it| it.error.as_ref());
        let here = if again.is_some_and(|again| capture::is_same_error(error, again)) { "does" } else { "does not" };
        let build = failure.build.as_ref().map(|build| format!(" in the build {build}")).unwrap_or_default();
        let who = format!("{}/{}", failure.service, failure.subscriber);
        remarks.push(format!("before a redrive, {who} had failed{build}, which {here} recur here: {error}"));
    }
    remarks
}
