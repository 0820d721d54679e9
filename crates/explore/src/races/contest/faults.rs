//! Judges an interleaving of two flows.
//!
//! It need not end like a serial order: a flow may be refused because of a reservation that is cancelled later, and a row may note
//! who came last. So each fault needs evidence that a flow has acted as if the other one were not there.

use std::collections::BTreeSet;

use envelope::json::Json;
use flows::display_name;
use sandbox::rows::leaves;

use super::duel::{Duel, SIDES, other};
use super::play::{Move, Play, Published};
use super::saved::written_down;
use super::stage::{Stage, handler};
use crate::database::Snapshot;
use crate::events::name_of;
use crate::report::contest::{Fault, Found};
use crate::rows::{Cells, Place, Table};
use crate::run::Named;

impl Duel<'_> {
    pub(super) async fn judge(&mut self, stage: &mut Stage<'_>, play: &Play<'_>) -> anyhow::Result<Option<Found>> {
        if let Some(found) = self.failed_step(play).or_else(|| self.oversell(stage, play)) {
            return Ok(Some(found));
        }
        // A serial order that has not run to its end leaves no rows to compare with.
        if self.serial.iter().any(Play::is_broken_off) {
            return Ok(None);
        }
        for table in self.shared.clone() {
            if self.overwrite(stage, play, &table).await?.is_some() {
                self.find_random_columns(stage, &table).await?;
                if let Some(found) = self.overwrite(stage, play, &table).await? {
                    return Ok(Some(found));
                }
            }
        }
        self.broken_check(stage, play).await
    }

    /// The events that a side publishes alone, and not after the other side.
    fn denied_in_turn(&self, side: usize) -> Published {
        &self.alone[side].published(side) - &self.serial[other(side)].published(side)
    }

    fn failed_step(&self, play: &Play<'_>) -> Option<Found> {
        let (task, error) = play.failure()?;
        let has_room_for_one = SIDES.iter().all(|side| !self.denied_in_turn(*side).is_empty());
        Some(Found {
            fault: if has_room_for_one { Fault::Oversell } else { Fault::StepFails },
            subject: handler(task),
            problem: format!(
                "{} fails on {}, and not if the flows run in turn: {error}",
                handler(task),
                name_of(&task.events[0])
            ),
        })
    }

    /// Both flows get what in turn only the first one gets, and neither notices.
    fn oversell(&self, stage: &Stage<'_>, play: &Play<'_>) -> Option<Found> {
        let roles = &stage.checks.roles;
        let is_goal =
            |name: &String| roles.ends.contains(name) || roles.rests.contains(name) || roles.effects.contains_key(name);
        let mut granted = BTreeSet::new();
        for side in SIDES {
            let published = play.published(side);
            let missing = &self.alone[side].published(side) - &published;
            let has_noticed = play.players[side].was_declined
                || missing.iter().any(|(name, _)| is_goal(name))
                || !decisions(play, side).is_subset(&decisions(&self.alone[side], side));
            let undeserved = &self.denied_in_turn(side) & &published;
            // A flow that gives something back and then takes again leaves room in between, which no serial order has.
            let gives_back = published.iter().any(|(name, _)| roles.setbacks.contains(name));
            if has_noticed || gives_back || undeserved.is_empty() {
                return None;
            }
            granted.extend(undeserved.iter().map(|(name, _)| display_name(name)));
        }
        let granted = Vec::from_iter(granted).join(", ");
        let subject = format!("{granted} {:?}", Vec::from_iter(self.shared.iter().map(|table| &table.name)));
        let problem = format!("both flows get through, although in turn the later one does not get to {granted}");
        Some(Found { fault: Fault::Oversell, subject, problem })
    }

    /// A value ends as no serial order leaves it, and a step has written it just as it does alone, although the other flow had changed it.
    async fn overwrite(
        &mut self,
        stage: &mut Stage<'_>,
        play: &Play<'_>,
        table: &Table,
    ) -> anyhow::Result<Option<Found>> {
        let service = &table.service_name;
        let mut sound_ends = Vec::from_iter(&self.serial);
        // A flow that goes another way may have been refused, and then leaves the rows to the other.
        let diverted = SIDES.map(|side| play.published(side) != self.alone[side].published(side));
        sound_ends.extend(SIDES.into_iter().filter(|side| diverted[*side]).map(|side| &self.alone[other(side)]));
        if diverted == [true; 2] {
            sound_ends.push(&self.opening);
        }
        let mut snapshots = vec![play.snapshot(service).clone(), self.opening.snapshot(service).clone()];
        snapshots.extend(sound_ends.into_iter().map(|play| play.snapshot(service).clone()));
        let ends = self.cells(stage, table, &snapshots).await?;
        let [end, start, sound @ ..] = &ends[..] else { return Ok(None) };
        let mut wrong = BTreeSet::from_iter(end.keys().chain(sound[0].keys()));
        wrong.retain(|place| sound.iter().all(|cells| cells.get(*place) != end.get(*place)));

        for step in play.moves.iter().rev().filter(|_| !wrong.is_empty()) {
            let alone = self.alone[step.turn.side].counterpart(step);
            let Some(alone) =
                alone.filter(|alone| (alone.writes(table) || step.writes(table)) && alone.publishes_like(step))
            else {
                continue;
            };
            let snapshots = [&step.before, &step.ran.snapshot, &alone.before, &alone.ran.snapshot].map(Snapshot::clone);
            let cells = self.cells(stage, table, &snapshots).await?;
            // A step that takes any free row of a pool has not written the one that the other flow holds.
            let own_rows = changed_rows(&cells[0], &cells[1]);
            let took_others = !own_rows.is_subset(&changed_rows(&cells[2], &cells[3]));
            for &place in wrong.iter().filter(|place| !took_others || own_rows.contains(&place.row)) {
                let [found, written, found_alone, written_alone] = std::array::from_fn(|index| cells[index].get(place));
                let is_blind = written == written_alone && found != found_alone;
                // A flow that goes another way may well write a value that no other run has.
                if is_blind && (written == end.get(place) || diverted == [false; 2]) {
                    let puts_back = written == start.get(place) && written != found_alone;
                    let fault = if puts_back { Fault::StaleUndo } else { Fault::LostUpdate };
                    let values = [found, written, end.get(place), sound[0].get(place)];
                    return Ok(Some(overwritten(fault, table, place, step, values)));
                }
            }
        }
        Ok(None)
    }

    async fn cells(
        &mut self,
        stage: &mut Stage<'_>,
        table: &Table,
        snapshots: &[Snapshot],
    ) -> anyhow::Result<Vec<Cells>> {
        let start = self.reader.rows(stage, table, self.opening.snapshot(&table.service_name)).await?;
        let mut contents = Vec::new();
        for snapshot in snapshots {
            contents.push(self.reader.rows(stage, table, snapshot).await?);
        }
        let comparison = self.reader.tables.comparison(table);
        Ok(contents.iter().map(|rows| comparison.cells(&start, rows)).collect())
    }

    /// Runs the flows in turn once more. What then differs is random.
    async fn find_random_columns(&mut self, stage: &mut Stage<'_>, table: &Table) -> anyhow::Result<()> {
        stage.forget();
        let again = self.opening.clone().finish(stage, 0).await?.finish(stage, 1).await?;
        let first = self.reader.rows(stage, table, self.serial[0].snapshot(&table.service_name)).await?;
        let second = self.reader.rows(stage, table, again.snapshot(&table.service_name)).await?;
        self.reader.tables.learn_random(table, &first, &second);
        Ok(())
    }

    /// An end, an undo or a query of the project is wrong, and is right in both serial orders.
    async fn broken_check(&self, stage: &mut Stage<'_>, play: &Play<'_>) -> anyhow::Result<Option<Found>> {
        let Some(problem) = first_problem(stage, play).await? else { return Ok(None) };
        for serial in &self.serial {
            if first_problem(stage, serial).await?.is_some() {
                return Ok(None);
            }
        }
        Ok(Some(Found { fault: Fault::CheckFails, subject: String::new(), problem }))
    }
}

/// The signs of the way that a side has taken: its events, the flags and words in them, and the tables that it has written.
fn decisions(play: &Play<'_>, side: usize) -> BTreeSet<String> {
    let is_word = |text: &str| !text.contains(|letter: char| letter.is_ascii_digit());
    let mut decisions = BTreeSet::new();
    for event in play.events_of(side) {
        let mut flags = leaves(&Json::parse(&event.raw().body).unwrap_or_default());
        flags.retain(|_, value| matches!(value, Json::Bool(_)) || value.as_str().is_some_and(is_word));
        decisions.insert(format!("{} {flags:?}", Named::of(event).name));
    }
    for step in play.moves_of(side) {
        decisions.extend(step.ran.changed.iter().map(|table| format!("{}/{table}", step.turn.task.service)));
    }
    decisions
}

fn changed_rows(before: &Cells, after: &Cells) -> BTreeSet<Option<String>> {
    let places = before.keys().chain(after.keys());
    places.filter(|place| before.get(*place) != after.get(*place)).map(|place| place.row.clone()).collect()
}

fn overwritten(fault: Fault, table: &Table, place: &Place, step: &Move, values: [Option<&String>; 4]) -> Found {
    let [found, written, end, in_turn] = values.map(|value| value.map_or("null", String::as_str));
    let subject = format!("{}.{}", table.name, place.column);
    let row = place.row.as_ref().map(|key| format!(" where {key}")).unwrap_or_default();
    let problem = format!(
        "{subject}{row} ends as {end}, and as {in_turn} if the flows run in turn: {} writes {written} over the other flow's {found}",
        handler(&step.turn.task)
    );
    Found { fault, subject, problem }
}

/// Makes the checks of a single flow's end. Ends and undos may still come while a deadline or a request is outstanding.
async fn first_problem(stage: &mut Stage<'_>, play: &Play<'_>) -> anyhow::Result<Option<String>> {
    let checks = stage.checks;
    let flow = written_down(play).flow;
    let trial = checks.judge.trial(&flow, &flow, &stage.runner.services);
    let may_go_on = play.players.iter().any(|player| player.was_declined)
        || play.services.values().any(|service| !service.scheduled.is_empty());
    if may_go_on && trial.flows.iter().any(|flow| flow.timeline.ended_with.is_empty()) {
        return Ok(None);
    }
    let mut problems = Vec::from_iter(checks.declared(&flow, &trial).into_iter().map(|problem| problem.text));
    for (service, database) in &mut stage.runner.databases {
        problems.extend(checks.queries(service, database, play.snapshot(service), &flow).await?);
    }
    Ok(problems.into_iter().next())
}
