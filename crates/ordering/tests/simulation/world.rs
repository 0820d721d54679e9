//! Runs a plan: keeps the clock, carries messages between the broker and the replicas, and judges the end.

mod faults;
mod network;
mod work;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ordering::{Announcement, Delivery};

use crate::broker::{ACK_WAIT, Broker};
use crate::plan::{CALM_AT, Millis, Plan, Rates, Step};
use crate::replica::Replica;
use crate::source::Client;

/// By then everything must be settled. Each lost message may cost an `ack_wait`, and a small window one after the other.
const END_AT: Millis = CALM_AT + 6 * ACK_WAIT;

#[derive(Debug)]
enum Happening {
    Planned(Step),
    /// The middle of a rewind.
    Reset,
    /// The broker's timer, and the end of the run if all is done.
    Tick,
    At(usize, Local),
}

/// Something that happens in one replica, and so waits while that is paused.
#[derive(Debug)]
enum Local {
    Delivered {
        pull: u32,
        delivery: Delivery,
        is_redelivery: bool,
    },
    Announced(Rc<Announcement>),
    /// A round trip of the request with this number has ended.
    Answered(u32),
    /// The work on this key has ended.
    Worked(usize),
    Reconnected,
    KeepAlive,
    Woken,
}

pub(crate) struct World {
    plan: Plan,
    broker: Rc<RefCell<Broker>>,
    /// `None` once it has died or stopped.
    replicas: Vec<Option<Replica>>,
    /// By time, and then in the order of scheduling.
    agenda: BTreeMap<(Millis, u64), Happening>,
    scheduled: u64,
    now: Millis,
    epoch: Instant,
    pulls: u32,
    consumer_paused_until: Millis,
    is_traced: bool,
}

impl World {
    pub(crate) fn new(mut plan: Plan, is_traced: bool) -> Self {
        let steps = std::mem::take(&mut plan.steps);
        let mut world = Self {
            plan,
            broker: Rc::default(),
            replicas: Vec::new(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            now: 0,
            epoch: Instant::now(),
            pulls: 0,
            consumer_paused_until: 0,
            is_traced,
        };
        steps.into_iter().for_each(|(at, step)| world.after(at, Happening::Planned(step)));
        world.after(0, Happening::Tick);
        world
    }

    /// Returns the number of steps taken, or the violation.
    pub(crate) fn run(mut self) -> Result<u64, String> {
        self.trace(format_args!("{:?}", self.plan));
        while let Some(((at, _), happening)) = self.agenda.pop_first() {
            self.now = at;
            self.trace(format_args!("{happening:?}"));
            match happening {
                Happening::Planned(step) => self.take_step(step),
                Happening::Reset => self.reset(),
                Happening::Tick if at >= CALM_AT && self.unfinished().is_none() => break,
                Happening::Tick => self.tick()?,
                Happening::At(index, local) => self.visit(index, local)?,
            }
            self.deliver();
        }
        let broker = self.broker.borrow();
        let events = broker.messages().filter(|(sequence, stored)| broker.owes(*sequence, stored)).count();
        if self.plan.is_faultless && broker.deliveries > events {
            return Err(format!("{events} events took {} deliveries, without a fault", broker.deliveries));
        }
        Ok(self.scheduled)
    }

    fn tick(&mut self) -> Result<(), String> {
        if let Some(sequence) = self.unfinished().filter(|_| self.now >= END_AT) {
            return Err(format!("event {sequence} is never settled and acknowledged"));
        }
        if self.now >= CALM_AT {
            self.plan.rates = Rates::default();
            if self.replicas.iter().all(Option::is_none) {
                self.take_step(Step::Join);
            }
        }
        self.broker.borrow_mut().expire(self.now);
        self.after(1_000, Happening::Tick);
        Ok(())
    }

    /// An event that should be done by the end. The failing key's are not, but they must hold up no other.
    fn unfinished(&self) -> Option<u64> {
        let broker = self.broker.borrow();
        let has_failing_key = self.has_failing_key();
        let mut owed = broker.messages().filter(|(at, it)| broker.owes(*at, it) && !(has_failing_key && it.key == 0));
        owed.find(|(sequence, stored)| !stored.is_settled || broker.is_unacknowledged(*sequence)).map(|(it, _)| it)
    }

    /// Nothing is parked to make room in a tiny window.
    fn has_failing_key(&self) -> bool {
        self.plan.has_failing_key && self.plan.window >= 20
    }

    /// Lets a replica react to what has happened, and run one turn of its loop.
    fn visit(&mut self, index: usize, local: Local) -> Result<(), String> {
        let Some(mut replica) = self.replicas[index].take() else { return Ok(()) };
        if replica.paused_until > self.now {
            self.after(replica.paused_until - self.now, Happening::At(index, local));
        } else if !matches!(local, Local::Woken) || replica.wakes_at.take_if(|at| *at <= self.now).is_some() {
            match local {
                Local::Delivered { pull, delivery, is_redelivery } if replica.pull == Some(pull) => {
                    self.receive(&mut replica, delivery, is_redelivery);
                }
                Local::Announced(announcement) if replica.pull.is_some() => replica.share.receive(&announcement),
                Local::Answered(request) if replica.request.1 == request => self.answer(index, &mut replica),
                Local::Worked(key) => self.finish(&mut replica, key)?,
                Local::Reconnected => self.reconnect(&mut replica),
                Local::KeepAlive => self.keep_alive(index, &replica),
                _ => {}
            }
            self.turn(index, &mut replica);
        }
        let has_stopped = replica.is_stopping && replica.share.buckets() == 0 && replica.lanes.running() == 0;
        self.replicas[index] = (!has_stopped).then_some(replica);
        Ok(())
    }

    fn turn(&mut self, index: usize, replica: &mut Replica) {
        let millis = self.now;
        let now = self.instant();
        let turn = replica.turn(|| self.client(), millis, now);
        if let Some(announcement) = turn.announcement.filter(|_| replica.pull.is_some()) {
            self.announce(index, announcement);
        }
        if turn.has_asked {
            self.after(1, Happening::At(index, Local::Answered(replica.request.1)));
        }
        for key in turn.started {
            let took = self.duration_of_work();
            self.after(took, Happening::At(index, Local::Worked(key)));
        }
        let due_in = turn.due_at.checked_duration_since(now).filter(|due_in| !due_in.is_zero());
        let due_in = due_in.expect("the loop would spin").as_millis() as u64;
        if replica.wakes_at.is_none_or(|at| millis + due_in < at) {
            replica.wakes_at = Some(millis + due_in);
            self.after(due_in, Happening::At(index, Local::Woken));
        }
    }

    fn client(&mut self) -> Client {
        let Plan { policy, has_tenants, rates: Rates { outdated, .. }, .. } = self.plan;
        Client { broker: Rc::clone(&self.broker), policy, has_tenants, outdated, rng: self.plan.rng.fork().into() }
    }

    fn after(&mut self, delay: Millis, happening: Happening) {
        self.scheduled += 1;
        self.agenda.insert((self.now + delay, self.scheduled), happening);
    }

    fn instant(&self) -> Instant {
        self.epoch + Duration::from_millis(self.now)
    }

    fn chance(&mut self, percent: u8) -> bool {
        self.plan.rng.u8(..100) < percent
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:>6} {what}", self.now);
        }
    }
}
