//! Open-loop load: clients arrive at a fixed rate, however the service responds, and each times out and retries.
//!
//! A closed loop cannot overload a service, because its clients slow down with it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::time::{Instant, interval, sleep, timeout};

/// How long a client waits for a response before it disconnects.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// How often a client sends its request before it gives up.
pub const ATTEMPTS: usize = 3;
/// A service has recovered when all clients that arrive in this many seconds are answered at their first attempt.
pub const STEADY_SECONDS: u32 = 3;
/// The pause after an error, which is what a service's `Retry-After` asks for. After a timeout, a client retries at once.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The result of sending a request once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// A successful response.
    Answered,
    /// A 503 with `Retry-After`.
    Refused,
    /// No response within [`TIMEOUT`].
    TimedOut,
    /// Any other response, or a broken connection.
    Failed,
}

impl Attempt {
    /// Classifies a response.
    pub fn of(status: u16, has_retry_after: bool) -> Attempt {
        match status {
            200..300 => Attempt::Answered,
            503 if has_retry_after => Attempt::Refused,
            _ => Attempt::Failed,
        }
    }
}

/// What one client has experienced.
#[derive(Debug, Clone)]
pub struct Client {
    /// When its first attempt began.
    pub arrived: Instant,
    /// When it was answered, if it was.
    pub answered: Option<Instant>,
    /// Its attempts, in order.
    pub attempts: Vec<Attempt>,
}

impl Client {
    /// Runs one client. `send` must use the same idempotency key at every call, and disconnect when it is dropped.
    pub async fn run(send: impl AsyncFn() -> Attempt) -> Client {
        let mut client = Client { arrived: Instant::now(), answered: None, attempts: Vec::new() };
        while client.answered.is_none() && client.attempts.len() < ATTEMPTS {
            if matches!(client.attempts.last(), Some(Attempt::Refused | Attempt::Failed)) {
                sleep(RETRY_AFTER).await;
            }
            let attempt = timeout(TIMEOUT, send()).await.unwrap_or(Attempt::TimedOut);
            client.answered = (attempt == Attempt::Answered).then(Instant::now);
            client.attempts.push(attempt);
        }
        client
    }
}

/// Starts clients at a fixed rate until `end` completes, and waits until each has been answered or has given up.
pub async fn offer(per_second: f64, end: impl Future<Output = ()>, client: impl AsyncFn() -> Client) -> Vec<Client> {
    arrivals(per_second).take_until(end).map(|_| client()).buffer_unordered(usize::MAX).collect().await
}

/// Starts clients at a fixed rate until the service has [recovered](STEADY_SECONDS), and returns when that steady period began.
/// The clients that are still waiting then disconnect.
pub async fn until_recovered(per_second: f64, client: impl AsyncFn() -> Client) -> Instant {
    let needed = (per_second * f64::from(STEADY_SECONDS)).ceil() as usize;
    let numbered = |number: usize| client().map(move |client| (number, client));
    let mut finished = pin!(arrivals(per_second).map(numbered).buffer_unordered(usize::MAX));
    let mut answered_at_once = BTreeMap::new();
    while let Some((number, client)) = finished.next().await {
        if client.attempts == [Attempt::Answered] {
            answered_at_once.insert(number, client.arrived);
        }
        let mut starts = answered_at_once.range((number + 1).saturating_sub(needed)..=number);
        let steady = starts.find(|(first, _)| answered_at_once.range(**first..**first + needed).count() == needed);
        if let Some((_, arrived)) = steady {
            return *arrived;
        }
    }
    unreachable!("clients arrive without end")
}

/// Yields consecutive numbers at a fixed rate. After a stall it catches up, so that a busy machine does not lower the load.
fn arrivals(per_second: f64) -> impl Stream<Item = usize> {
    let ticks = interval(Duration::from_secs(1).div_f64(per_second));
    stream::unfold((0, ticks), async |(number, mut ticks)| {
        ticks.tick().await;
        Some((number, (number + 1, ticks)))
    })
}
