//! Promotes the standby, and does for the recovery what the runtime does: it surveys the stream, and runs the handlers.

use std::sync::{Mutex, MutexGuard};

use fastrand::Rng;
use futures_util::FutureExt;
use ordering::recovery::{self, Lost, LostStep, Missed, Rehearsed, Standing, Work};

use crate::checks::Checks;
use crate::database::{Database, Delivery, Kept};
use crate::history::History;
use crate::service::{ABSENT, Event, Rows};

/// Recovers the standby and lets the service catch up. Returns the deliveries in the order of their commits, or a violation.
pub(crate) fn recover(history: &History) -> Result<Vec<Delivery>, String> {
    let database = history.standby.clone().expect("the standby has stopped");
    let mut rng = Rng::with_seed(history.seed);
    let interrupted_at = if rng.u8(..4) == 0 { rng.u32(1..30) } else { 0 };
    let state = State { database, held: Vec::new(), actions: 0 };
    let promoted = Promoted { history, checks: Checks::of(history), interrupted_at, state: Mutex::new(state) };
    let rest = loop {
        let (lost, missed) = promoted.survey();
        match recovery::redo(lost, missed, false, &promoted).now_or_never().expect("the model never waits") {
            Ok(rest) => break rest,
            Err(Stop::Interrupted) => history.trace(format_args!("the recovery starts over")),
            Err(Stop::Violation(violation)) => return Err(violation),
        }
    };
    promoted.catch_up(&rest);
    let database = &promoted.state().database;
    promoted.checks.in_the_end(database)?;
    Ok(database.commits.iter().map(|(delivery, _)| *delivery).collect())
}

enum Stop {
    Interrupted,
    Violation(String),
}

struct Promoted<'a> {
    history: &'a History,
    checks: Checks<'a>,
    /// The action that meets an outage, or 0.
    interrupted_at: u32,
    state: Mutex<State>,
}

struct State {
    database: Database,
    held: Vec<Delivery>,
    actions: u32,
}

fn delivery(missed: &Missed) -> Delivery {
    (missed.sequence, missed.subscriber)
}

impl Promoted<'_> {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no action has panicked")
    }

    fn begin(&self) -> Result<MutexGuard<'_, State>, Stop> {
        let mut state = self.state();
        state.actions += 1;
        if state.actions == self.interrupted_at { Err(Stop::Interrupted) } else { Ok(state) }
    }

    fn survey(&self) -> (Vec<Lost>, Vec<Missed>) {
        let State { database, held, .. } = &*self.state();
        let history = self.history;
        let floor = history.lanes.first().map_or(u64::MAX, |(sequence, _)| sequence - 1);
        let is_concluded = |delivery| database.published_by(delivery).is_some() || held.contains(&delivery);
        let mut lost = Vec::new();
        let mut missed = Vec::new();
        for (sequence, event) in (1..).zip(&history.stream) {
            let id = event.id;
            let key = || event.key.clone();
            if let Some((cause, subscriber)) = event.cause
                && !(1..).zip(&history.stream).any(|(at, it)| it.id == cause && is_concluded((at, subscriber)))
            {
                let causation_id = Some(cause);
                let emitter = subscriber.to_owned();
                // Half of the histories are those of a release whose events have no positions.
                let position =
                    (0..).zip(&history.committed).find(|(_, it)| **it == id && history.seed % 2 == 1).map(|it| it.0);
                lost.push(Lost { sequence, position, id, occurrence: id, causation_id, emitter, key: key() });
            }
            let subscribers = event.subscribers().iter().copied().enumerate();
            missed.extend(subscribers.filter(|(_, it)| !is_concluded((sequence, it))).map(|(turn, subscriber)| {
                let standing = match database.letters.get(&(sequence, subscriber)) {
                    Some(letter) if letter.kept == Kept::Dead => Standing::Dead { letter: letter.id },
                    Some(letter) => Standing::Parked {
                        letter: letter.id,
                        holds_key: letter.kept == Kept::Holding,
                        is_paused: false,
                    },
                    None if sequence > floor => Standing::Open,
                    None => Standing::Acknowledged,
                };
                let handler = event.handler(subscriber);
                let keeps_key_order = database.key_order.includes(subscriber);
                let id = Some(id);
                let flow = Some(event.flow());
                let key = key();
                Missed {
                    sequence,
                    subscriber,
                    turn,
                    id,
                    flow,
                    key,
                    open_call: None,
                    keeps_key_order,
                    handler,
                    standing,
                }
            }));
        }
        (lost, missed)
    }

    /// Delivers what is left as the consumer does, and then works off the dead letters.
    fn catch_up(&self, rest: &[Missed]) {
        let database = &mut self.state().database;
        for missed in rest {
            match database.obstacle(delivery(missed), &missed.key) {
                _ if missed.subscriber == ABSENT => database.keep(delivery(missed), &missed.key, Kept::Parked),
                Some(kept) => database.keep(delivery(missed), &missed.key, kept),
                None => drop(database.commit(delivery(missed), self.history.event(missed.sequence))),
            }
        }
        for letter in Vec::from_iter(database.letters.keys().copied().filter(|letter| letter.1 != ABSENT)) {
            database.commit(letter, self.history.event(letter.0));
        }
    }

    /// Commits a delivery if it publishes the events at `sequences`, or nothing if there are none.
    fn handle(&self, missed: &Missed, sequences: &[u64]) -> Result<Result<(), String>, Stop> {
        let database = &mut self.begin()?.database;
        let event = self.history.event(missed.sequence);
        let (_, published) = database.run(delivery(missed), event, None);
        let outcome = match database.obstacle(delivery(missed), &missed.key) {
            Some(_) => Err("waits for a dead letter".to_owned()),
            None if self.repeats(&published, sequences) && published.is_empty() == sequences.is_empty() => Ok(()),
            None => Err(format!("publishes {:?}", Vec::from_iter(published.iter().map(|it| it.kind)))),
        };
        self.history.trace(format_args!("redo {:?} for {sequences:?}: {outcome:?}", delivery(missed)));
        if outcome.is_ok() {
            self.checks.before_commit(database, delivery(missed), &published).map_err(Stop::Violation)?;
            database.commit(delivery(missed), event);
        }
        Ok(outcome)
    }

    fn repeats(&self, published: &[Event], sequences: &[u64]) -> bool {
        sequences.iter().all(|sequence| published.contains(self.history.event(*sequence)))
    }
}

impl Work for Promoted<'_> {
    type Error = Stop;
    type State = Rows;

    async fn repeat(&self, step: &LostStep) -> Result<Result<(), String>, Stop> {
        self.handle(step.cause.as_ref().expect("only deliveries publish"), &step.sequences)
    }

    async fn handle_quietly(&self, missed: &Missed) -> Result<bool, Stop> {
        Ok(self.handle(missed, &[])?.is_ok())
    }

    async fn rehearse(
        &self,
        missed: &Missed,
        found: Option<&Rows>,
        sequences: &[u64],
    ) -> Result<Option<Rehearsed<Rows>>, Stop> {
        let (left, published) = self.state().database.run(delivery(missed), self.history.event(missed.sequence), found);
        let is_stored = |event: &&Event| sequences.iter().any(|at| self.history.event(*at).kind == event.kind);
        let differences = published.len() + sequences.len() - 2 * published.iter().filter(is_stored).count();
        Ok(Some(Rehearsed { left, repeats: self.repeats(&published, sequences), differences }))
    }

    async fn release(&self, id: i64) -> Result<(), Stop> {
        let database = &mut self.begin()?.database;
        database.letters.values_mut().filter(|letter| letter.id == id).for_each(|letter| letter.kept = Kept::Parked);
        Ok(())
    }

    async fn hold(&self, step: &LostStep, now: &str) -> Result<(), Stop> {
        let cause = delivery(step.cause.as_ref().expect("only deliveries publish"));
        self.checks.before_hold(cause, now).map_err(Stop::Violation)?;
        self.begin()?.held.push(cause);
        Ok(())
    }
}
