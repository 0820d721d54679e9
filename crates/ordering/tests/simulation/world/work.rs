//! Ends the work of a handler, or the parking of a backlog.

use std::time::Duration;

use ordering::Message;

use super::World;
use crate::plan::Millis;
use crate::replica::{Event, Replica, Work};

impl World {
    pub(super) fn duration_of_work(&mut self) -> Millis {
        let longest = if self.chance(3) { 2_000 } else { 40 };
        self.plan.rng.u64(1..longest)
    }

    pub(super) fn finish(&mut self, replica: &mut Replica, key: usize) -> Result<(), String> {
        let work = replica.running[key].take().expect("only running work ends");
        let head = work.events()[0];
        let rates = self.plan.rates;
        let is_duplicate = self.broker.borrow_mut().at(head.sequence).is_settled;
        let fails = !is_duplicate && (self.chance(rates.handler_fails) || (self.has_failing_key() && key == 0));
        match work {
            _ if self.chance(rates.worker_panics) => {
                replica.lanes.settled(head.key());
                replica.share.lost(head.position());
            }
            Work::Park(events) if replica.database_back_at.is_some() => replica.lanes.restore(events),
            Work::Handle(event) if replica.database_back_at.is_some() => replica.lanes.restore(vec![event]),
            Work::Handle(event) if fails && self.chance(20) => replica.lanes.retry_alone(event),
            Work::Handle(event) if fails => {
                replica.lanes.retry(event, self.instant() + Duration::from_millis(self.plan.rng.u64(1..1_500)));
            }
            // A parked event is in the inbox, like a handled one. From there on the database keeps its order.
            Work::Handle(_) | Work::Park(_) => {
                for event in work.events() {
                    self.broker.borrow_mut().settle(event.sequence)?;
                    self.acknowledge(replica, event);
                }
                replica.lanes.settled(head.key());
            }
        }
        Ok(())
    }

    /// A message from a pull that has ended is returned instead.
    fn acknowledge(&mut self, replica: &Replica, event: &Event) {
        if event.pull.is_none() || replica.pull.is_none() || self.chance(self.plan.rates.lost) {
            return;
        }
        let mut broker = self.broker.borrow_mut();
        if event.pull == replica.pull { broker.acknowledge(event.sequence) } else { broker.nak(event.sequence) }
    }
}
