//! Runs the two steps of a pair from one snapshot: overlapped at each point that can matter, and in turn to compare with.

use anyhow::Context;
use capture::protocol::{REFUSED, Reply};
use envelope::json::Json;
use sandbox::rows::{Rows, Unstable};

use super::Tables;
use super::gate::{self, Meanwhile, Overlap, Point};
use super::pairs::Pair;
use super::results::{Evidence, RunResult, intersection};
use super::setup::Setup;
use crate::report::races::{Fault, Race, RaceRows};
use crate::runner::{Runner, Task};

/// The most points before its commit at which a transaction is held.
const ACCESSES_MAX: u32 = 24;
/// How often the serial orders are repeated. A random choice among few values may well come out the same once.
const REPEATS: usize = 4;

/// Moves the service's sequences on, so that a second run shows which values come from them.
const SKIP_SEQUENCE_NUMBERS: &str = "
    select setval(seqrelid, next) from pg_sequence join pg_class on oid = seqrelid,
         lateral (select coalesce(pg_sequence_last_value(seqrelid), seqstart) + 100 * seqincrement as next) n
    where relnamespace <> 'mesh'::regnamespace and relpersistence <> 't' and next between seqmin + 10 and seqmax - 10";

/// Which side of the pair begins.
#[derive(Clone, Copy)]
struct Order {
    first: usize,
    second: usize,
}

/// The index of each order is the side that begins.
const ORDERS: [Order; 2] = [Order { first: 0, second: 1 }, Order { first: 1, second: 0 }];

pub(super) enum Finding {
    Passed,
    /// The pair passed, but a step fails with this error even without an overlap.
    FailsInTurn(String),
    /// The second step does not begin while the first is held.
    NotConcurrent,
    Failed(Box<Race>),
}

/// One run in which the steps overlapped.
struct OverlappedRun {
    order: Order,
    point: Point,
    meanwhile: Meanwhile,
    result: RunResult,
}

/// All runs of one pair from one snapshot.
pub(super) struct Trial<'a> {
    runner: &'a mut Runner,
    tables: &'a mut Tables,
    pair: &'a Pair<'a>,
    setup: &'a Setup,
    /// The results of the [`ORDERS`] in turn, as far as they were needed.
    serial: Vec<RunResult>,
    /// The first error of a step that ran in turn.
    serial_error: Option<String>,
}

impl<'a> Trial<'a> {
    pub(super) fn new(runner: &'a mut Runner, tables: &'a mut Tables, pair: &'a Pair<'a>, setup: &'a Setup) -> Self {
        Self { runner, tables, pair, setup, serial: Vec::new(), serial_error: None }
    }

    pub(super) async fn run(mut self) -> anyhow::Result<Finding> {
        let orders = if self.pair.is_symmetric() { &ORDERS[..1] } else { &ORDERS[..] };
        for order in orders {
            if let Some(finding) = self.hold_at_each_point(*order).await? {
                return Ok(finding);
            }
        }
        Ok(self.serial_error.map_or(Finding::Passed, Finding::FailsInTurn))
    }

    /// Returns None if every overlap gives a serial result.
    async fn hold_at_each_point(&mut self, order: Order) -> anyhow::Result<Option<Finding>> {
        let accesses = (1..=ACCESSES_MAX).map(Point::Access);
        for point in std::iter::once(Point::Commit).chain(accesses) {
            let Some(run) = self.run_overlapped(order, point).await? else { break };
            if run.meanwhile == Meanwhile::DidNotBegin {
                return Ok(Some(Finding::NotConcurrent));
            }
            if run.meanwhile == Meanwhile::Deadlocked || !self.is_serial(&run.result).await? {
                return Ok(Some(Finding::Failed(Box::new(self.describe(&run).await?))));
            }
            let is_done = match point {
                // A transaction has all its locks at its commit. If the other did not wait then, no locks conflict.
                Point::Commit => run.meanwhile == Meanwhile::Ended,
                // From any later point, the other transaction would get no further.
                Point::Access(_) => run.meanwhile == Meanwhile::Waited,
            };
            if is_done {
                break;
            }
        }
        Ok(None)
    }

    /// Whether a result is that of a serial order. Each order runs only when it is needed.
    async fn is_serial(&mut self, result: &RunResult) -> anyhow::Result<bool> {
        while !self.matches_known_serial(result) {
            let Some(order) = ORDERS.get(self.serial.len()) else { return self.matches_after_repeats(result).await };
            self.rewind().await?;
            let serial = self.run_in_turn(&[order.first, order.second]).await?;
            self.serial.push(serial);
        }
        Ok(true)
    }

    /// Repeats the serial orders to learn which values differ anyway, such as times, until those explain the result.
    async fn matches_after_repeats(&mut self, result: &RunResult) -> anyhow::Result<bool> {
        for _ in 0..REPEATS {
            for order in ORDERS {
                self.rewind().await?;
                let connection = &mut self.runner.database(self.pair.service())?.connection;
                sqlx::raw_sql(SKIP_SEQUENCE_NUMBERS).execute(connection).await?;
                let repeated = self.run_in_turn(&[order.first, order.second]).await?;
                self.tables.unstable.learn(&self.serial[order.first].rows, &repeated.rows);
                if self.matches_known_serial(result) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn matches_known_serial(&self, result: &RunResult) -> bool {
        self.serial.iter().any(|serial| result.rows.equals(&serial.rows, &self.tables.unstable))
    }

    /// Runs the steps of these sides one after the other, on the database as it is.
    async fn run_in_turn(&mut self, sides: &[usize]) -> anyhow::Result<RunResult> {
        let setup = self.setup;
        let mut replies = Vec::new();
        for side in sides {
            let task = &setup.tasks[*side];
            self.runner.steps_run += 1;
            let reply = self.runner.mesh.send(&task.service, task.request(false)).await?;
            if self.serial_error.is_none() {
                self.serial_error = error_of(&reply).filter(|error| !error.starts_with(REFUSED));
            }
            replies.push((task, reply));
        }
        self.read_result(&replies).await
    }

    /// Returns None if the first step does not get to the point.
    async fn run_overlapped(&mut self, order: Order, point: Point) -> anyhow::Result<Option<OverlappedRun>> {
        self.rewind().await?;
        self.runner.steps_run += 2;
        let setup = self.setup;
        let service = self.pair.service();
        let tasks = [&setup.tasks[order.first], &setup.tasks[order.second]];
        let Runner { mesh, databases, .. } = &mut *self.runner;
        let connection = &mut databases.get_mut(service).context("the service has no database")?.connection;
        let first = mesh.send(service, tasks[0].request(false));
        let second = mesh.send(service, tasks[1].request(false));
        let Some(Overlap { mut meanwhile, outputs }) = gate::overlap(connection, point, first, second).await? else {
            // The first step has run all the same, and the next run must not find its events.
            self.read_result(&[]).await?;
            return Ok(None);
        };
        let mut replies = Vec::new();
        for (task, reply) in tasks.into_iter().zip(outputs) {
            let mut reply = reply?;
            if let Some(error) = error_of(&reply) {
                if error.contains("deadlock detected") {
                    meanwhile = Meanwhile::Deadlocked;
                }
                // Whoever loses a race tries again: the runtime, or the client of a request.
                reply = self.runner.mesh.send(service, task.request(true)).await?;
            }
            replies.push((task, reply));
        }
        let result = self.read_result(&replies).await?;
        Ok(Some(OverlappedRun { order, point, meanwhile, result }))
    }

    async fn rewind(&mut self) -> anyhow::Result<()> {
        let setup = self.setup;
        self.runner.database(self.pair.service())?.restore(&setup.snapshot).await?;
        for task in &setup.tasks {
            if let Some(import) = task.import() {
                self.runner.mesh.send(&task.service, import).await?;
            }
        }
        Ok(())
    }

    async fn read_result(&mut self, replies: &[(&Task, Reply)]) -> anyhow::Result<RunResult> {
        let database = self.runner.database(self.pair.service())?;
        let mut result = RunResult::of_tables(self.tables.reader.read(&mut database.connection).await?);
        let events = database.take_events().await?;
        // The next restore relies on this to know which tables have changed.
        database.save().await?;
        for event in &events.published {
            result.add_published(event);
        }
        for event in &events.scheduled {
            result.add_scheduled(event);
        }
        for (task, reply) in replies {
            let Some(error) = error_of(reply) else { continue };
            let verb = if error.starts_with(REFUSED) { "refuses" } else { "fails on" };
            let key = Json::String(task.events[0].metadata().key.clone());
            result.add_decision(format!("{} {verb}", task.name), key);
        }
        Ok(result)
    }

    /// Writes down a run that has failed.
    async fn describe(&mut self, run: &OverlappedRun) -> anyhow::Result<Race> {
        let Order { first, second } = run.order;
        let fault = self.name_fault(run).await?;
        let rows =
            if fault == Fault::Deadlock { self.rows_written(run.order).await? } else { self.rows_differing(run) };
        let held = match run.point {
            Point::Commit => "before its commit".to_owned(),
            Point::Access(number) => format!("before its read or write number {number}"),
        };
        Ok(Race {
            service: self.pair.service().to_owned(),
            fault,
            steps: [
                self.pair.describe(first, &self.setup.tasks[first]),
                self.pair.describe(second, &self.setup.tasks[second]),
            ],
            held,
            second_waited: run.meanwhile != Meanwhile::Ended,
            after_copies: self.setup.further_copies,
            rows,
        })
    }

    async fn name_fault(&mut self, run: &OverlappedRun) -> anyhow::Result<Fault> {
        if run.meanwhile == Meanwhile::Deadlocked {
            return Ok(Fault::Deadlock);
        }
        // Neither step wrote a row that the other wrote.
        if run.point == Point::Commit && run.meanwhile == Meanwhile::Ended {
            return Ok(Fault::WriteSkew);
        }
        let before = self.run_from_start(&[]).await?;
        let first_alone = self.run_from_start(&[0]).await?;
        let second_alone = self.run_from_start(&[1]).await?;
        let evidence = Evidence {
            before: &before.tables,
            alone: [&first_alone, &second_alone],
            serial: [&self.serial[0], &self.serial[1]],
            overlapped: &run.result,
            unstable: &self.tables.unstable,
        };
        Ok(evidence.fault())
    }

    async fn run_from_start(&mut self, sides: &[usize]) -> anyhow::Result<RunResult> {
        self.rewind().await?;
        self.run_in_turn(sides).await
    }

    /// The rows that the steps write when they run in turn. A deadlock has no result to compare, but these rows show what it is about.
    async fn rows_written(&mut self, order: Order) -> anyhow::Result<Vec<RaceRows>> {
        let before = self.run_from_start(&[]).await?;
        let in_turn = self.run_from_start(&[order.first, order.second]).await?;
        let written = in_turn.rows.without(&before.tables, &Unstable::default());
        Ok(vec![RaceRows { order: "in turn, they write", rows: written.lines() }])
    }

    /// The overlapped result and both serial ones, without the rows that all three have.
    fn rows_differing(&self, run: &OverlappedRun) -> Vec<RaceRows> {
        let unstable = &self.tables.unstable;
        let overlapped = &run.result.rows;
        let held_first = &self.serial[run.order.first].rows;
        let held_last = &self.serial[run.order.second].rows;
        let common = intersection(overlapped, &intersection(held_first, held_last, unstable), unstable);
        let show = |order: &'static str, rows: &Rows| RaceRows { order, rows: rows.without(&common, unstable).lines() };
        vec![show("overlapped", overlapped), show("1, then 2", held_first), show("2, then 1", held_last)]
    }
}

fn error_of(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Failed(why) => Some(why.clone()),
        Reply::Delivered(delivery) if delivery.ending.is_failure() => {
            Some(delivery.error.clone().unwrap_or_else(|| delivery.to_string()))
        }
        _ => None,
    }
}
