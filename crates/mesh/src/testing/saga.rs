//! Runs a saga's pure steps in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use envelope::{Event, EventType, HOPS_MAX, Metadata, Timestamp};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::base::declared::DeclaredContracts;
use crate::handler::saga::codec;
use crate::handler::saga::definition::{PureStep, Saga, StepVisitor, TxStep};
use crate::handler::saga::effects::{AnyEvent, Effect, Effects};
use crate::handler::subscriber::Received;
use crate::outbox::schedule::Due;

/// Eight events have 40,320 orders.
const PERMUTED_MAX: usize = 8;

/// Runs a [saga](macro@crate::saga) without a database or a broker, on a clock that starts at the Unix epoch.
///
/// As in a service, states and events pass through JSON, the saga consumes its own events, and its end cancels what it had
/// scheduled. A step that takes a `Tx` needs a [`TestBed`](super::TestBed).
#[derive(Debug)]
pub struct SagaTest<S> {
    steps: Arc<[TestedStep<S>]>,
    states: BTreeMap<String, S>,
    published: Vec<Encoded>,
    /// Ordered by time.
    scheduled: VecDeque<(OffsetDateTime, Encoded)>,
    now: OffsetDateTime,
    delivered: u128,
}

#[derive(Debug)]
struct TestedStep<S> {
    consumes: EventType,
    /// The names in its `publishes![]`. Listing them builds their schemas, so it is done once.
    declared: Option<Vec<String>>,
    contracts: DeclaredContracts,
    run: Run<S>,
}

/// Runs one step, and applies its effects.
type Run<S> = fn(&mut SagaTest<S>, &TestedStep<S>, Metadata, &[u8]) -> anyhow::Result<()>;

#[derive(Debug, Clone)]
struct Encoded {
    event_type: EventType,
    key: String,
    body: Vec<u8>,
    starts_flow: bool,
}

impl Encoded {
    fn new(event: &dyn AnyEvent) -> anyhow::Result<Self> {
        let (event_type, key) = event.type_and_key();
        Ok(Self { event_type, key, body: event.body()?, starts_flow: false })
    }

    fn decode<E: Event>(&self) -> Option<E> {
        (self.event_type == EventType::of::<E>()).then(|| serde_json::from_slice(&self.body).ok())?
    }
}

impl<S: Saga> Default for SagaTest<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: Saga> SagaTest<S> {
    /// Starts without any state.
    #[must_use]
    pub fn new() -> Self {
        let mut steps = Steps(Vec::new());
        S::visit_steps(&mut steps);
        Self::with(steps.0.into())
    }

    fn with(steps: Arc<[TestedStep<S>]>) -> Self {
        Self {
            steps,
            states: BTreeMap::new(),
            published: Vec::new(),
            scheduled: VecDeque::new(),
            now: OffsetDateTime::UNIX_EPOCH,
            delivered: 0,
        }
    }

    /// Delivers up to eight events in every order, and calls `check` on each result. Any order can occur: services answer
    /// independently, and a dead letter holds back only its own step. Each order is printed first, so the output of a failed test
    /// ends with the one at fault.
    ///
    /// # Errors
    /// As [`SagaTest::deliver`].
    pub fn every_order(events: &[&dyn AnyEvent], check: impl FnMut(Self)) -> anyhow::Result<()> {
        Self::every_order_after(&[], events, check)
    }

    /// As [`SagaTest::every_order`], with `first` delivered before each order. That suits answers which cannot come before the step
    /// that asks for them.
    ///
    /// # Errors
    /// As [`SagaTest::deliver`].
    pub fn every_order_after(
        first: &[&dyn AnyEvent],
        events: &[&dyn AnyEvent],
        mut check: impl FnMut(Self),
    ) -> anyhow::Result<()> {
        ensure!(
            events.len() <= PERMUTED_MAX,
            "{} events have too many orders: pass at most {PERMUTED_MAX}",
            events.len()
        );
        let steps = Self::new().steps;
        for mut number in 0..(1..=events.len()).product::<usize>() {
            let mut left = events.to_vec();
            let mut order = Vec::new();
            for choices in (1..=events.len()).rev() {
                order.push(left.remove(number % choices));
                number /= choices;
            }
            println!("order: {order:?}");
            let mut test = Self::with(Arc::clone(&steps));
            first.iter().copied().chain(order).try_for_each(|event| test.deliver(event))?;
            check(test);
        }
        Ok(())
    }

    /// Delivers an event, and then those that the saga publishes for itself.
    ///
    /// # Errors
    /// When no step consumes the event, or a step fails, leaves a state that cannot be stored, publishes an event that it does
    /// not declare, or loops.
    pub fn deliver(&mut self, event: &dyn AnyEvent) -> anyhow::Result<()> {
        let event = Encoded::new(event)?;
        let is_consumed = self.steps.iter().any(|step| step.consumes == event.event_type);
        ensure!(is_consumed, "the saga {} has no step for {}", S::NAME, event.event_type);
        self.propagate(event)
    }

    /// Moves the clock, and publishes and delivers the scheduled events as they fall due.
    ///
    /// # Errors
    /// As [`SagaTest::deliver`].
    pub fn advance(&mut self, by: Duration) -> anyhow::Result<()> {
        let until = self.time_of(Due::After(by));
        let mut undelayed = 0;
        while let Some((due, event)) = self.scheduled.front().filter(|(due, _)| *due <= until).cloned() {
            undelayed = if due > self.now { 0 } else { undelayed + 1 };
            ensure!(undelayed < u16::MAX, "the saga loops on {}", event.event_type);
            self.now = due;
            self.scheduled.pop_front();
            self.published.push(event.clone());
            self.propagate(event)?;
        }
        self.now = until;
        Ok(())
    }

    /// The state of `key`; `None` before its first step.
    pub fn state(&self, key: impl std::fmt::Display) -> Option<&S> {
        self.states.get(&key.to_string())
    }

    /// The published events of type `E`, in order.
    #[must_use]
    pub fn published<E: Event>(&self) -> Vec<E> {
        self.published.iter().filter_map(Encoded::decode).collect()
    }

    /// The published events of type `E` that have started a flow of their own, in order.
    #[must_use]
    pub fn started<E: Event>(&self) -> Vec<E> {
        self.published.iter().filter(|event| event.starts_flow).filter_map(Encoded::decode).collect()
    }

    /// The names of all published events, such as `trip_confirmed`, in order.
    #[must_use]
    pub fn published_names(&self) -> Vec<&str> {
        self.published.iter().map(|event| &*event.event_type.name).collect()
    }

    /// The events of type `E` that are still scheduled, earliest first.
    #[must_use]
    pub fn scheduled<E: Event>(&self) -> Vec<E> {
        self.scheduled.iter().filter_map(|(_, event)| event.decode()).collect()
    }

    fn propagate(&mut self, event: Encoded) -> anyhow::Result<()> {
        let mut queue = VecDeque::from([(event, 0)]);
        while let Some((Encoded { event_type, key, body, .. }, hops)) = queue.pop_front() {
            ensure!(hops <= HOPS_MAX, "the saga loops on {event_type}");
            self.delivered += 1;
            let root = super::root_metadata(event_type, key, Uuid::from_u128(self.delivered));
            let metadata = Metadata { time: Timestamp::from_offset(self.now), hops, ..root };
            let before = self.published.len();
            for step in Arc::clone(&self.steps).iter().filter(|step| step.consumes == metadata.event_type) {
                (step.run)(self, step, metadata.clone(), &body)?;
            }
            queue.extend(self.published[before..].iter().map(|event| (event.clone(), hops + 1)));
        }
        Ok(())
    }

    fn run<T: PureStep<Saga = S>>(
        &mut self,
        step: &TestedStep<S>,
        metadata: Metadata,
        body: &[u8],
    ) -> anyhow::Result<()> {
        let mut effects = Effects::new(metadata.id);
        let received = Received { event: serde_json::from_slice(body)?, metadata, attempt: 1 };
        let key = T::key(&received.event);
        // The step gets a copy, so that its failure changes nothing.
        let (_, mut state) = codec::encode(self.states.get(&key).unwrap_or(&S::default()))?;
        let had_ended = state.has_ended();
        T::run(&mut state, &mut effects, &received).map_err(|failure| anyhow!("{} failed: {failure}", T::NAME))?;
        let (_, state) = codec::encode(&state).context(T::NAME)?;
        for effect in &effects.list {
            if let Effect::Publish(event) | Effect::StartFlow(event) | Effect::Schedule(event, _) = effect {
                let (event_type, _) = event.type_and_key();
                if let Some(problem) = step.contracts.problem(&event_type.name, event_type.major, &event.body()?) {
                    bail!("{} failed: {problem}", T::NAME);
                }
                let event = event_type.qualified_name();
                let is_declared = step.declared.as_ref().is_none_or(|names| names.contains(&event));
                ensure!(is_declared, "{} published {event}: add it to the step's `publishes![]`", T::NAME);
            }
        }
        if state.has_ended() && !had_ended {
            self.scheduled.retain(|(_, event)| event.key != key);
        }
        effects.list.into_iter().try_for_each(|effect| self.apply(effect))?;
        self.states.insert(key, state);
        Ok(())
    }

    fn apply(&mut self, effect: Effect) -> anyhow::Result<()> {
        match effect {
            Effect::Publish(event) => self.published.push(Encoded::new(&*event)?),
            Effect::StartFlow(event) => self.published.push(Encoded { starts_flow: true, ..Encoded::new(&*event)? }),
            Effect::Schedule(event, due) => {
                let due = self.time_of(due);
                let position = self.scheduled.partition_point(|(other, _)| *other <= due);
                self.scheduled.insert(position, (due, Encoded::new(&*event)?));
            }
            Effect::Cancel(of, key) => {
                self.scheduled.retain(|(_, it)| !(it.event_type.same_event(&of) && it.key == key));
            }
        }
        Ok(())
    }

    fn time_of(&self, due: Due) -> OffsetDateTime {
        match due {
            Due::After(delay) => self.now.saturating_add(delay.try_into().unwrap_or(time::Duration::MAX)),
            Due::At(time) => time.max(self.now),
        }
    }
}

struct Steps<S>(Vec<TestedStep<S>>);

impl<S: Saga> StepVisitor<S> for Steps<S> {
    fn pure<T: PureStep<Saga = S>>(&mut self) {
        let declared = T::PUBLISHES.names();
        let mut contracts = DeclaredContracts::default();
        contracts.add(None, T::PUBLISHES);
        self.0.push(TestedStep { consumes: EventType::of::<T::Event>(), declared, contracts, run: SagaTest::run::<T> });
    }

    fn with_tx<T: TxStep<Saga = S>>(&mut self) {
        let run: Run<S> = |_, _, _, _| bail!("{} takes a `Tx`: test it with a `TestBed`", T::NAME);
        let contracts = DeclaredContracts::default();
        self.0.push(TestedStep { consumes: EventType::of::<T::Event>(), declared: None, contracts, run });
    }
}
