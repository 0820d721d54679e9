//! Takes the steps of a plan.

use ordering::Share;
use uuid::Uuid;

use super::{Happening, Local, World};
use crate::broker::Stored;
use crate::plan::{Policy, Step};
use crate::replica::Replica;

impl World {
    pub(super) fn take_step(&mut self, step: Step) {
        match step {
            Step::Publish { key, event_type } => {
                let stored = Stored { key, event_type, stored_at: self.now, is_deleted: false, is_settled: false };
                self.broker.borrow_mut().stream.push(stored);
            }
            Step::CreateConsumer => {
                self.broker.borrow_mut().create_consumer(self.plan.policy, self.plan.is_replicated, self.plan.window);
            }
            Step::Join => self.join(),
            Step::Rewind => {
                self.consumer_paused_until = self.now + 2_000;
                self.after(1_000, Happening::Reset);
            }
            Step::Reset => self.reset(),
            Step::DeleteMessage => self.delete_message(),
            Step::Kill | Step::Stop | Step::Pause(_) | Step::Disconnect(_) | Step::LoseDatabase(_) => self.strike(step),
        }
    }

    fn join(&mut self) {
        let are_others_pulling = self.replicas.iter().flatten().any(|replica| replica.share.buckets() > 0);
        let id = Uuid::from_u128(self.plan.rng.u128(..));
        let position = self.client().report_now().delivered;
        self.pulls += 1;
        let share = Share::new(id, position, are_others_pulling, self.instant());
        self.replicas.push(Some(Replica::new(share, self.plan.window, self.pulls)));
        self.after(0, Happening::At(self.replicas.len() - 1, Local::KeepAlive));
    }

    fn strike(&mut self, step: Step) {
        let alive: Vec<_> = (0..self.replicas.len()).filter(|index| self.replicas[*index].is_some()).collect();
        let Some(index) = self.plan.rng.choice(alive) else { return };
        let Some(replica) = &mut self.replicas[index] else { return };
        match step {
            Step::Stop => replica.is_stopping = true,
            // A pause is never extended: what had waited for its first end would be overtaken by what came later.
            Step::Pause(_) if replica.paused_until >= self.now => {}
            Step::Pause(length) => replica.paused_until = self.now + length,
            Step::LoseDatabase(length) => replica.database_back_at = Some(self.now + length),
            Step::Disconnect(length) => {
                replica.pull = None;
                self.after(length, Happening::At(index, Local::Reconnected));
            }
            _ => self.replicas[index] = None,
        }
    }

    pub(super) fn reconnect(&mut self, replica: &mut Replica) {
        self.pulls += 1;
        replica.pull = Some(self.pulls);
        replica.share.resume(self.client().report_now().delivered, self.instant());
    }

    /// Rewinds to any place that skips no unacknowledged message. The server refuses that for the other policies.
    pub(super) fn reset(&mut self) {
        if matches!(self.plan.policy, Policy::All | Policy::ByStartSequence(_) | Policy::ByStartTime(_)) {
            let mut broker = self.broker.borrow_mut();
            let latest = broker.start.max(broker.report().acknowledged.sequence + 1);
            let sequence = self.plan.rng.u64(broker.start..=latest);
            broker.reset(sequence);
        }
    }

    /// Deleting history would change which message was the last before the consumer, which only its creation decides.
    fn delete_message(&mut self) {
        let mut broker = self.broker.borrow_mut();
        let recent = broker.messages().filter(|(_, stored)| stored.stored_at > crate::plan::CREATED_AT);
        if let Some(sequence) = self.plan.rng.choice(recent.map(|(sequence, _)| sequence).collect::<Vec<_>>()) {
            broker.delete(sequence);
        }
    }
}
