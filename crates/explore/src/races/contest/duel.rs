//! All runs of two flows from one scene: each alone, both in turn, and interleaved where they share rows.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use sandbox::rows::Row;

use super::play::{Move, Play, Player, numbered};
use super::stage::{Stage, handler};
use super::{HOLDS_MAX, Scene, saved};
use crate::database::Snapshot;
use crate::report::contest::WholeFlows;
use crate::rows::{Difference, Table, Tables, Values};
use crate::run::Named;
use crate::runner::Task;

pub(super) const SIDES: [usize; 2] = [0, 1];

pub(super) struct Duel<'a> {
    pub(super) scene: &'a Scene,
    /// The play before its first step.
    pub(super) opening: Play<'a>,
    /// For each side, the play in which only that side has run.
    pub(super) alone: [Play<'a>; 2],
    /// For each side, the play in which the other one has run after it.
    pub(super) serial: [Play<'a>; 2],
    pub(super) shared: Vec<Table>,
    pub(super) reader: Reader,
}

/// Reads the tables in the plays of one duel.
#[derive(Default)]
pub(super) struct Reader {
    values: Values,
    pub(super) tables: Tables,
}

/// The beginning of some interleavings.
struct Branch<'a> {
    play: Play<'a>,
    /// The side that goes on.
    side: usize,
    holds: usize,
}

pub(super) fn other(side: usize) -> usize {
    1 - side
}

impl Move {
    pub(super) fn writes(&self, table: &Table) -> bool {
        self.turn.task.service == table.service_name && self.ran.changed.contains(&table.layout.name)
    }

    pub(super) fn publishes_like(&self, other: &Self) -> bool {
        numbered(&self.ran.events.published) == numbered(&other.ran.events.published)
    }
}

impl Reader {
    pub(super) async fn rows(
        &mut self,
        stage: &mut Stage<'_>,
        table: &Table,
        at: &Snapshot,
    ) -> anyhow::Result<Rc<[Row]>> {
        self.tables.rows(stage.runner, &self.values, table, at).await
    }

    async fn changes(&mut self, stage: &mut Stage<'_>, table: &Table, step: &Move) -> anyhow::Result<Vec<Difference>> {
        let before = self.rows(stage, table, &step.before).await?;
        let after = self.rows(stage, table, &step.ran.snapshot).await?;
        Ok(self.tables.comparison(table).between(&[], &before, &after))
    }
}

impl<'a> Duel<'a> {
    pub(super) async fn in_turn(
        stage: &mut Stage<'_>,
        scene: &'a Scene,
        players: [Player<'a>; 2],
    ) -> anyhow::Result<Self> {
        let opening = Play::new(&scene.databases, players.into());
        let alone = [opening.clone().finish(stage, 0).await?, opening.clone().finish(stage, 1).await?];
        let serial = [alone[0].clone().finish(stage, 1).await?, alone[1].clone().finish(stage, 0).await?];
        let mut reader = Reader::default();
        scene.databases.values().flat_map(Snapshot::texts).for_each(|text| reader.values.add_given(text));
        for step in alone.iter().flat_map(|play| &play.moves).filter(|step| !step.turn.task.is_delivery) {
            for event in &step.ran.events.published {
                reader.values.add_given(&String::from_utf8_lossy(&event.raw().body));
            }
        }
        Ok(Self { scene, opening, alone, serial, shared: Vec::new(), reader })
    }

    /// Notes the tables in which the two flows meet. Returns those that any flows may share, each with its service.
    pub(super) async fn find_shared_tables(
        &mut self,
        stage: &mut Stage<'_>,
        report: &mut WholeFlows,
    ) -> anyhow::Result<Vec<(String, String)>> {
        let obstacle = self.obstacle(stage);
        // Two captured flows need not fit together, and at a limit there may be too little for a larger order.
        if self.is_symmetric() && !self.scene.is_at_limit() {
            report.not_followed.extend(obstacle.iter().map(|why| format!("a flow and its copy, as {why}")));
        }
        let mut may_be_shared = Vec::new();
        for table in Table::all(stage.runner, &stage.checks.waivers.rows) {
            let by_first = self.old_rows_changed(stage, &table, 0).await?;
            let by_second = self.old_rows_changed(stage, &table, 1).await?;
            let is_shared = obstacle.is_none()
                && (!by_first.is_disjoint(&by_second) || self.depends_on_other(stage, &table).await?);
            if is_shared || !by_first.is_empty() {
                may_be_shared.push((table.service_name.clone(), table.layout.name.clone()));
            }
            if is_shared {
                self.shared.push(table);
            }
        }
        Ok(may_be_shared)
    }

    /// Why the runs in turn are no measure for an interleaving.
    fn obstacle(&self, stage: &Stage<'_>) -> Option<String> {
        let entry_keys = |side: usize| {
            let events = self.alone[side].events_of(side).map(Named::of);
            BTreeSet::from_iter(
                events.filter(|event| stage.checks.roles.entries.contains(&event.name)).map(|event| event.key),
            )
        };
        if let Some((task, _)) = self.serial.iter().find_map(Play::failure) {
            Some(format!("{} fails even if they run in turn", handler(task)))
        } else if SIDES.iter().any(|side| !self.alone[*side].has_kept_course(*side)) {
            Some("one of them does not go as captured".to_owned())
        } else if !entry_keys(0).is_disjoint(&entry_keys(1)) {
            Some("both start a flow with the same key".to_owned())
        } else {
            None
        }
    }

    fn is_symmetric(&self) -> bool {
        std::ptr::eq(self.opening.players[0].course, self.opening.players[1].course)
    }

    /// The keys of the scene's rows that a side changes, even if it later puts them back.
    async fn old_rows_changed(
        &mut self,
        stage: &mut Stage<'_>,
        table: &Table,
        side: usize,
    ) -> anyhow::Result<BTreeSet<Option<String>>> {
        let mut keys = BTreeSet::new();
        for step in self.alone[side].moves.iter().filter(|step| step.writes(table)) {
            let start = self.reader.rows(stage, table, self.opening.snapshot(&table.service_name)).await?;
            let after = self.reader.rows(stage, table, &step.ran.snapshot).await?;
            let changes = self.reader.tables.comparison(table).of_shared_rows(&start, &after, &[]);
            keys.extend(changes.into_iter().map(|change| change.row));
        }
        Ok(keys)
    }

    /// Whether a flow writes something else to a table after the other flow than alone, or decides otherwise in the table's service.
    /// That shows a read of the other's rows, even one that only counts them.
    async fn depends_on_other(&mut self, stage: &mut Stage<'_>, table: &Table) -> anyhow::Result<bool> {
        for side in SIDES {
            for step in &self.alone[side].moves {
                let Some(later) = self.serial[other(side)].counterpart(step).filter(|later| later.publishes_like(step))
                else {
                    let is_written = self.alone[other(side)].moves.iter().any(|step| step.writes(table));
                    if is_written && step.turn.task.service == table.service_name {
                        return Ok(true);
                    }
                    break;
                };
                if step.writes(table)
                    && self.reader.changes(stage, table, step).await?
                        != self.reader.changes(stage, table, later).await?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Runs the interleavings until one fails, those with fewer switches first. Returns whether the flows share rows.
    pub(super) async fn interleave(&mut self, stage: &mut Stage<'_>, report: &mut WholeFlows) -> anyhow::Result<bool> {
        if self.shared.is_empty() {
            return Ok(false);
        }
        report.pairs += 1;
        report.pairs_at_limit += u64::from(self.scene.is_at_limit());
        report.shared_tables.extend(self.shared.iter().map(|table| table.name.clone()));
        let beginners = if self.is_symmetric() { &SIDES[..1] } else { &SIDES[..] };
        let begin = |side: &usize| Branch { play: self.opening.clone(), side: *side, holds: 0 };
        let mut branches = VecDeque::from_iter(beginners.iter().map(begin));
        while let Some(branch) = branches.pop_front().filter(|_| !stage.must_stop()) {
            let is_serial = branch.holds == 0;
            let play = self.play_out(stage, branch, &mut branches).await?;
            report.interleavings += 1;
            report.not_followed.extend(play.gap.iter().map(|why| format!("an interleaving, as {why}")));
            if is_serial || play.gap.is_some() {
                continue;
            }
            if let Some(found) = self.judge(stage, &play).await? {
                if !report.failed.iter().any(|known| known.found.subject == found.subject) {
                    report.failed.push(saved::describe(stage, self.scene, &play, found).await?);
                }
                break;
            }
        }
        Ok(true)
    }

    /// Lets the side of a branch run to its end, and then the other. Adds a branch for each point at which the side can be held.
    async fn play_out(
        &self,
        stage: &mut Stage<'_>,
        Branch { mut play, side, holds }: Branch<'a>,
        branches: &mut VecDeque<Branch<'a>>,
    ) -> anyhow::Result<Play<'a>> {
        let switched_at = play.moves.len();
        while let Some(next) = play.next(side) {
            let can_switch = play.next(other(side)).is_some();
            if can_switch
                && holds < HOLDS_MAX
                && self.is_worth_holding(&play.moves[switched_at..], &play.agenda[next].task)
            {
                branches.push_back(Branch { play: play.clone(), side: other(side), holds: holds + 1 });
            }
            let before = play.clone();
            play.take(stage, next).await?;
            // A handler may fail on purpose for as long as the other flow holds something.
            if can_switch && play.would_retry() {
                play = before.finish(stage, other(side)).await?;
            }
        }
        play.finish(stage, other(side)).await
    }

    /// A flow is held before a write to a shared table, which may rest on an earlier read, and before the step of that service
    /// after such a write, which may read it back. A flow that has not been near shared rows since the switch has nothing to lose.
    fn is_worth_holding(&self, since_switch: &[Move], next: &Task) -> bool {
        let is_near = |step: &Move| self.shared.iter().any(|table| table.service_name == step.turn.task.service);
        let is_write = |step: &Move| self.shared.iter().any(|table| step.writes(table));
        let mut known_steps = self.serial.iter().flat_map(|play| &play.moves);
        let will_write = known_steps.any(|step| is_write(step) && handler(&step.turn.task) == handler(next));
        let previous = since_switch.iter().rfind(|step| step.turn.task.service == next.service);
        will_write && since_switch.iter().any(is_near) || previous.is_some_and(is_write)
    }
}
