//! Carries deliveries, announcements and requests, late or not at all.

use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use ordering::{Announcement, Delivery, OVERTAKEN_FOR};

use super::{Happening, Local, World};
use crate::plan::Millis;
use crate::replica::{Answer, Event, Replica};

/// The time that replicas allow a delivery.
const ALLOWED: Millis = OVERTAKEN_FOR.as_millis() as Millis;

/// No delivery takes as long as the pause before a rewind.
const LATE_MAX: Millis = 1_000;

impl World {
    /// Sends what the consumer has to every connected replica, as long as one of them pulls.
    pub(super) fn deliver(&mut self) {
        let pulls = |it: &Replica| it.pull.is_some() && it.paused_until <= self.now && it.share.buckets() > 0;
        if self.consumer_paused_until > self.now || !self.replicas.iter().flatten().any(pulls) {
            return;
        }
        let broker = Rc::clone(&self.broker);
        while let Some((delivery, is_redelivery)) = broker.borrow_mut().deliver(self.now) {
            for index in 0..self.replicas.len() {
                if let Some(pull) = self.replicas[index].as_ref().and_then(|replica| replica.pull)
                    && let Some(delay) = self.delay_of(delivery)
                {
                    self.after(delay, Happening::At(index, Local::Delivered { pull, delivery, is_redelivery }));
                }
            }
        }
    }

    /// `None` if the delivery is lost.
    ///
    /// Only a number that is used again shows a rewind. A replica that missed every such delivery, and then got the very number
    /// that it expects, could not know. The model rules that out: the first delivery is neither lost nor overtaken.
    fn delay_of(&mut self, delivery: Delivery) -> Option<Millis> {
        let rates = self.plan.rates;
        if delivery.number == 1 {
            Some(1)
        } else if self.chance(rates.lost) {
            None
        } else if self.chance(rates.late) {
            Some(self.plan.rng.u64(ALLOWED..LATE_MAX))
        } else if self.chance(rates.overtaken) {
            Some(self.plan.rng.u64(1..ALLOWED))
        } else {
            Some(1)
        }
    }

    pub(super) fn receive(&mut self, replica: &mut Replica, delivery: Delivery, is_redelivery: bool) {
        let sequence = delivery.position.sequence;
        let mut event = Event::read(self.broker.borrow_mut().at(sequence).key, sequence, self.plan.has_tenants);
        event.pull = replica.pull;
        event.is_redelivery = is_redelivery;
        replica.share.deliver(delivery, || event, &mut replica.lanes, self.instant());
    }

    pub(super) fn announce(&mut self, from: usize, announcement: Announcement) {
        let announcement = Rc::new(announcement);
        for index in 0..self.replicas.len() {
            if (index == from || self.replicas[index].is_some()) && !self.chance(self.plan.rates.lost) {
                self.after(2, Happening::At(index, Local::Announced(Rc::clone(&announcement))));
            }
        }
    }

    /// Advances the replica's request by one round trip.
    pub(super) fn answer(&mut self, index: usize, replica: &mut Replica) {
        let Some(mut request) = replica.request.0.take() else { return };
        let is_slow = self.chance(self.plan.rates.slow_request);
        let now = self.instant();
        if replica.pull.is_none() || (is_slow && self.chance(30)) {
            return replica.share.failed(&mut replica.lanes, now);
        }
        match request.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Answer::Located(position)) => replica.share.located(position, &mut replica.lanes, now),
            Poll::Ready(Answer::Read(read)) => {
                let undelivered = replica.share.caught_up(read, &mut replica.lanes);
                undelivered.into_iter().for_each(|sequence| self.broker.borrow_mut().nak(sequence));
            }
            Poll::Pending => {
                replica.request.0 = Some(request);
                let delay = self.plan.rng.u64(1..if is_slow { 3_000 } else { 10 });
                self.after(delay, Happening::At(index, Local::Answered(replica.request.1)));
            }
        }
    }

    pub(super) fn keep_alive(&mut self, index: usize, replica: &Replica) {
        for event in replica.lanes.waiting().chain(replica.in_work()) {
            if event.pull.is_some() && replica.pull.is_some() {
                self.broker.borrow_mut().keep_alive(event.sequence, self.now);
            }
        }
        self.after(3_000, Happening::At(index, Local::KeepAlive));
    }
}
