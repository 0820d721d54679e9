//! Draws what happens in one run. Each run has only some kinds of faults, so that frequent ones do not hide the others.

use fastrand::Rng;

/// Simulated time, in milliseconds.
pub(crate) type Millis = u64;

/// When the consumer is created. Earlier events are history.
pub(crate) const CREATED_AT: Millis = 1_000;

/// When the first replicas have shared the buckets.
const SHARED_AT: Millis = 4_000;

/// When faults and traffic end.
pub(crate) const CALM_AT: Millis = 14_000;

pub(crate) const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Two keys share a bucket.
pub(crate) const BUCKET_OF_KEY: [usize; 6] = [3, 3, 17, 29, 40, 63];

/// The consumer's `deliver_policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    All,
    ByStartSequence(u64),
    ByStartTime(Millis),
    New,
    Last,
    LastPerSubject,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    /// Stores an event of this key and type. The service consumes the types 0 and 1.
    Publish {
        key: usize,
        event_type: usize,
    },
    CreateConsumer,
    Join,
    Kill,
    /// SIGTERM.
    Stop,
    Pause(Millis),
    Disconnect(Millis),
    LoseDatabase(Millis),
    /// As `meshctl streams rewind` does it, with the consumer paused for a second before and after.
    Rewind,
    /// A rewind without the pauses.
    Reset,
    DeleteMessage,
}

/// How often things go wrong, each in cases out of a hundred.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rates {
    /// A delivery arrives after later ones, but within the time that replicas allow.
    pub(crate) overtaken: u8,
    /// A delivery takes longer than that.
    pub(crate) late: u8,
    /// A delivery, acknowledgement or announcement never arrives.
    pub(crate) lost: u8,
    /// A server reports an old or empty position of the consumer.
    pub(crate) outdated: u8,
    /// A request takes seconds, or fails.
    pub(crate) slow_request: u8,
    pub(crate) handler_fails: u8,
    /// A worker ends without a verdict.
    pub(crate) worker_panics: u8,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) rng: Rng,
    pub(crate) policy: Policy,
    pub(crate) is_replicated: bool,
    pub(crate) window: usize,
    pub(crate) has_tenants: bool,
    /// Whether the handler fails for ever on the key 0.
    pub(crate) has_failing_key: bool,
    /// Whether deliveries at most overtake each other, and handlers fail.
    pub(crate) is_faultless: bool,
    pub(crate) rates: Rates,
    pub(crate) steps: Vec<(Millis, Step)>,
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let is_faultless = rng.u8(..8) == 0;
        let rates = rates(&mut rng, is_faultless);
        let mut steps = vec![(CREATED_AT, Step::CreateConsumer)];
        steps.extend((0..rng.usize(1..=3)).map(|_| (CREATED_AT + rng.u64(1..500), Step::Join)));
        // History is delivered while the replicas divide the buckets, and a handover may repeat deliveries.
        let history = if is_faultless { 0 } else { rng.u64(..12) };
        steps.extend((0..history).map(|_| (rng.u64(..CREATED_AT), publish(&mut rng, false))));
        let has_busy_key = rng.bool();
        for _ in 0..rng.usize(1..=8) {
            let at = rng.u64(SHARED_AT..CALM_AT - 100);
            steps.extend((0..rng.usize(1..=16)).map(|_| (at + rng.u64(..100), publish(&mut rng, has_busy_key))));
        }
        if !is_faultless {
            steps.extend(faults(&mut rng, rates));
        }
        let policies = [
            Policy::All,
            Policy::ByStartSequence(rng.u64(1..=history + 2)),
            Policy::ByStartTime(rng.u64(..CREATED_AT)),
            Policy::New,
            Policy::Last,
            Policy::LastPerSubject,
        ];
        Self {
            policy: policies[rng.usize(..policies.len())],
            is_replicated: rng.bool(),
            window: [4, 20, 1_000][rng.usize(..3)],
            has_tenants: rng.u8(..4) == 0,
            has_failing_key: rng.u8(..4) == 0,
            is_faultless,
            rates,
            steps,
            rng,
        }
    }
}

fn publish(rng: &mut Rng, has_busy_key: bool) -> Step {
    let key = if has_busy_key && rng.bool() { 0 } else { rng.usize(..KEYS.len()) };
    Step::Publish { key, event_type: rng.usize(..5) / 2 }
}

fn rates(rng: &mut Rng, is_faultless: bool) -> Rates {
    let mut rate = |most: u8| if rng.bool() { rng.u8(1..=most) } else { 0 };
    let harmless = Rates { overtaken: rate(60), handler_fails: rate(50), ..Rates::default() };
    if is_faultless {
        return harmless;
    }
    Rates {
        late: rate(10),
        lost: rate(10),
        outdated: rate(40),
        slow_request: rate(15),
        worker_panics: rate(3),
        ..harmless
    }
}

fn faults(rng: &mut Rng, rates: Rates) -> Vec<(Millis, Step)> {
    let fault = |rng: &mut Rng| {
        let length = rng.u64(100..6_000);
        // Without the pauses, order rests on old deliveries arriving within the time that replicas allow.
        let reset = if rates.late == 0 { Step::Reset } else { Step::Rewind };
        let pause = Step::Pause(length);
        let disconnect = Step::Disconnect(length);
        let outage = Step::LoseDatabase(length);
        let all =
            [Step::Join, Step::Kill, Step::Stop, pause, disconnect, outage, Step::Rewind, reset, Step::DeleteMessage];
        all[rng.usize(..all.len())]
    };
    let mut steps = Vec::new();
    let mut at = SHARED_AT;
    for _ in 0..rng.usize(..10) {
        // Every second fault falls into the recovery from the last one.
        at = if rng.bool() { (at + rng.u64(..1_500)).min(CALM_AT - 1) } else { rng.u64(CREATED_AT + 1..CALM_AT) };
        steps.push((at, fault(rng)));
    }
    steps
}
