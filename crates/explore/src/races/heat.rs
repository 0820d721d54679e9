//! Runs two steps from one snapshot: in turn, and overlapped at each point that can matter.

use envelope::json::Json;
use replay::protocol::{REFUSED, Reply};
use sandbox::rows::{Reader, Rows, Unstable};

use super::gate::{self, Meanwhile, POINTS_MAX, Point};
use super::pairs::Pair;
use crate::database::Snapshot;
use crate::events::name_of;
use crate::report::{Fault, Race, RaceRows};
use crate::runner::{Runner, Task};

/// Moves the service's sequences on, so that a second run shows which values come from them.
const SKIP_NUMBERS: &str = "
    select setval(seqrelid, next) from pg_sequence join pg_class on oid = seqrelid,
         lateral (select coalesce(pg_sequence_last_value(seqrelid), seqstart) + 100 * seqincrement as next) n
    where relnamespace <> 'mesh'::regnamespace and relpersistence <> 't' and next between seqmin + 10 and seqmax - 10";

/// The numbers of the two tasks, the one that begins first.
type Order = [usize; 2];

const ORDERS: [Order; 2] = [[0, 1], [1, 0]];
/// How often the serial orders are repeated. A random choice among few values may well come out the same once.
const REPEATS: usize = 4;

pub(super) enum Finding {
    Passed,
    /// It passed, but a step fails with this error even without an overlap.
    FailsInTurn(String),
    /// The second step does not begin while the first is held.
    NotConcurrent,
    Failed(Box<Race>),
}

pub(super) struct Heat<'a> {
    runner: &'a mut Runner,
    reader: &'a Reader,
    unstable: &'a mut Unstable,
    from: &'a Snapshot,
    tasks: &'a [Task; 2],
    /// The results of the [`ORDERS`], as far as they have run.
    serial: Vec<Rows>,
    /// The error of a step in one of those.
    error: Option<String>,
}

impl<'a> Heat<'a> {
    pub(super) fn new(
        runner: &'a mut Runner,
        (reader, unstable): (&'a Reader, &'a mut Unstable),
        from: &'a Snapshot,
        tasks: &'a [Task; 2],
    ) -> Self {
        Self { runner, reader, unstable, from, tasks, serial: Vec::new(), error: None }
    }

    /// A transaction has all its locks at its commit. So one whose locks conflict is also held before each read and write, until the
    /// other waits. From any later point the other would get no further.
    pub(super) async fn run(mut self, pair: &Pair<'_>) -> anyhow::Result<Finding> {
        for order in ORDERS.into_iter().take(if pair.is_symmetric() { 1 } else { 2 }) {
            for point in [Point::Commit].into_iter().chain((1..=POINTS_MAX).map(Point::Access)) {
                let (meanwhile, rows) = self.overlapped(order, point).await?;
                let fault = match meanwhile {
                    Meanwhile::NotHeld => break,
                    Meanwhile::Nothing => return Ok(Finding::NotConcurrent),
                    Meanwhile::Deadlocked => Some(Fault::Deadlock),
                    _ if self.is_serial(&rows).await? => None,
                    Meanwhile::Ended if matches!(point, Point::Commit) => Some(Fault::WriteSkew),
                    Meanwhile::Ended | Meanwhile::Waited => Some(Fault::LostUpdate),
                };
                if let Some(fault) = fault {
                    return Ok(Finding::Failed(Box::new(self.race(pair, fault, (order, point), &rows).await?)));
                } else if matches!(
                    (point, meanwhile),
                    (Point::Commit, Meanwhile::Ended) | (Point::Access(_), Meanwhile::Waited)
                ) {
                    break;
                }
            }
        }
        Ok(self.error.map_or(Finding::Passed, Finding::FailsInTurn))
    }

    /// Compares a result with the serial ones. Those run again before it counts as another, which shows the values that differ anyway.
    async fn is_serial(&mut self, rows: &Rows) -> anyhow::Result<bool> {
        for (number, order) in ORDERS.into_iter().enumerate() {
            if self.serial.len() == number {
                let serial = self.in_turn(order, false).await?;
                self.serial.push(serial);
            }
            if rows.equals(&self.serial[number], self.unstable) {
                return Ok(true);
            }
        }
        for _ in 0..REPEATS {
            for (number, order) in ORDERS.into_iter().enumerate() {
                let again = self.in_turn(order, true).await?;
                self.unstable.learn(&self.serial[number], &again);
            }
            if self.serial.iter().any(|serial| rows.equals(serial, self.unstable)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn in_turn(&mut self, order: Order, skips_numbers: bool) -> anyhow::Result<Rows> {
        self.rewind().await?;
        if skips_numbers {
            sqlx::raw_sql(SKIP_NUMBERS).execute(&mut self.runner.database(&self.tasks[0].service)?.connection).await?;
        }
        let mut replies = [Reply::Unknown, Reply::Unknown];
        for task in order {
            replies[task] = self.runner.mesh.send(&self.tasks[task].service, self.tasks[task].request(false)).await?;
        }
        self.error = self.error.take().or(replies.iter().find_map(error_of).filter(|it| !it.starts_with(REFUSED)));
        self.result(&replies).await
    }

    async fn overlapped(&mut self, order: Order, point: Point) -> anyhow::Result<(Meanwhile, Rows)> {
        self.rewind().await?;
        let (service, Runner { mesh, databases, .. }) = (&self.tasks[0].service, &mut *self.runner);
        let Some(database) = databases.get_mut(service) else { return Ok((Meanwhile::NotHeld, Rows::default())) };
        let requests = order.map(|task| self.tasks[task].request(false));
        let (mut meanwhile, mut replies) =
            gate::overlap((mesh, service), &mut database.connection, requests, point).await?;
        // Whoever loses a race tries again: the runtime, or the client of a request.
        for (reply, task) in replies.iter_mut().zip(order) {
            if let Some(error) = error_of(reply) {
                meanwhile = if error.contains("deadlock detected") { Meanwhile::Deadlocked } else { meanwhile };
                *reply = mesh.send(service, self.tasks[task].request(true)).await?;
            }
        }
        replies.rotate_left(order[0]);
        Ok((meanwhile, self.result(&replies).await?))
    }

    async fn rewind(&mut self) -> anyhow::Result<()> {
        self.runner.steps_run += 2;
        self.runner.database(&self.tasks[0].service)?.restore(self.from).await?;
        for (task, import) in self.tasks.iter().filter_map(|task| Some((task, task.import()?))) {
            self.runner.mesh.send(&task.service, import).await?;
        }
        Ok(())
    }

    /// The rows, the events, and the steps that did not succeed.
    async fn result(&mut self, replies: &[Reply; 2]) -> anyhow::Result<Rows> {
        let database = self.runner.database(&self.tasks[0].service)?;
        let (mut rows, events) = (self.reader.read(&mut database.connection).await?, database.take_events().await?);
        database.save().await?;
        for (verb, events) in [("publishes", events.published), ("schedules", events.scheduled)] {
            for event in events {
                let key = ("key".to_owned(), Json::String(event.metadata().key.clone()));
                let data = ("data".to_owned(), Json::parse(&event.raw().body).unwrap_or_default());
                rows.add(&format!("{verb} {}", name_of(&event)), Json::Object(vec![key, data]));
            }
        }
        for (task, error) in self.tasks.iter().zip(replies).filter_map(|(task, reply)| Some((task, error_of(reply)?))) {
            let verb = if error.starts_with(REFUSED) { "refuses" } else { "fails on" };
            rows.add(&format!("{} {verb}", task.name), Json::String(task.events[0].metadata().key.clone()));
        }
        Ok(rows)
    }

    async fn race(
        &mut self,
        pair: &Pair<'_>,
        fault: Fault,
        (order, point): (Order, Point),
        rows: &Rows,
    ) -> anyhow::Result<Race> {
        let shown = if fault == Fault::Deadlock {
            self.runner.database(pair.service())?.restore(self.from).await?;
            let before = self.reader.read(&mut self.runner.database(pair.service())?.connection).await?;
            let written = self.in_turn(order, false).await?.without(&before, &Unstable::default());
            vec![RaceRows { order: "in turn, they write", rows: written.lines() }]
        } else {
            let results =
                [("overlapped", rows), ("1, then 2", &self.serial[order[0]]), ("2, then 1", &self.serial[order[1]])];
            let not_in = |one: &Rows, other: &Rows| one.without(other, self.unstable);
            let common = results.iter().fold(rows.clone(), |common, (_, it)| not_in(&common, &not_in(&common, it)));
            results.map(|(order, rows)| RaceRows { order, rows: not_in(rows, &common).lines() }).into()
        };
        let held = match point {
            Point::Commit => "before its commit".to_owned(),
            Point::Access(number) => format!("before its read or write number {number}"),
        };
        let steps = order.map(|side| pair.describe(side, &self.tasks[side]));
        Ok(Race { service: pair.service().to_owned(), fault, steps, held, after_copies: 0, rows: shown })
    }
}

fn error_of(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Failed(why) => Some(why.clone()),
        Reply::Delivered(it) if it.ending.is_failure() => Some(it.error.clone().unwrap_or_else(|| it.to_string())),
        _ => None,
    }
}
