//! Decides what a service redoes after its database has lost commits, and in which order.
//!
//! A lost transaction that published is a [`LostStep`]. The stream proves that it committed, and roughly when. A missed delivery
//! without events in the stream is *quiet*: it published nothing, or it never committed, because it was being retried or was
//! parked. A commit cannot be rolled back, so a quiet delivery that runs too early can make a step diverge for good.
//!
//! | part | job |
//! |---|---|
//! | `steps` | groups events into steps, and sorts those by what their keys show |
//! | `search` | rehearses the steps of one saga state, to find the quiet deliveries that had preceded each |
//! | `plan` | joins the results into one list |
//! | `order` | runs that list, with the other quiet deliveries in between, and holds the steps that diverge |

mod lost;
mod order;
mod plan;
mod search;
mod steps;

pub use lost::{Handler, Lost, Missed, Standing};
pub use steps::LostStep;

/// The actions that redo steps and deliveries.
pub trait Work: Sync {
    /// Ends the recovery. The next one starts over, and finds only what is left.
    type Error: Send;
    /// The state of a saga, as a rehearsal leaves it.
    type State: Clone + Send + Sync;

    /// Commits a step if it publishes the same events again. The inner error completes the phrase "now it".
    fn repeat(&self, step: &LostStep) -> impl Future<Output = Result<Result<(), String>, Self::Error>> + Send;

    /// Commits a delivery if it publishes nothing. Returns whether it is settled.
    fn handle_quietly(&self, missed: &Missed) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Runs a saga's pure step on `found`, or else on the stored state, and commits nothing. It is compared with the events at
    /// `sequences`. Returns `None` if it fails.
    fn rehearse(
        &self,
        missed: &Missed,
        found: Option<&Self::State>,
        sequences: &[u64],
    ) -> impl Future<Output = Result<Option<Rehearsed<Self::State>>, Self::Error>> + Send;

    /// Makes a parked delivery hold back its key for its own subscriber only, because a later transaction had passed it.
    fn release(&self, letter: i64) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Holds a step for an operator.
    fn hold(&self, step: &LostStep, now: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// The result of [`Work::rehearse`].
#[derive(Debug, Clone)]
pub struct Rehearsed<State> {
    /// The state that the step has left.
    pub left: State,
    /// Whether [`Work::repeat`] would commit it. That allows further events, which may not have reached the stream.
    pub repeats: bool,
    /// The number of events that only the step or only the stream has. Ids are not compared.
    pub differences: usize,
}

/// Redoes or holds every step. Returns the remaining deliveries that are not dead letters, in order; the stream holds no event
/// that they published.
///
/// Outside calls that the consumer may still have to make are slow, and most were never made. Unless they are known to be in
/// flight (`is_in_flight`), a step may have depended on one, so they run before a step is held.
///
/// # Errors
/// The first error of `work`.
pub async fn redo<W: Work>(
    lost: Vec<Lost>,
    mut missed: Vec<Missed>,
    is_in_flight: bool,
    work: &W,
) -> Result<Vec<Missed>, W::Error> {
    missed.sort_by_key(Missed::place);
    let (steps, quiet) = steps::group(lost, missed);
    // A delivery that this build cannot run will be parked, and holds back no other subscriber.
    let (mut rest, quiet): (Vec<_>, Vec<_>) =
        quiet.into_iter().partition(|missed| missed.handler == Handler::Absent && missed.letter().is_none());
    let (mut calls, quiet) = steps::set_calls_aside(&steps, quiet);
    if is_in_flight {
        rest.append(&mut calls);
    }
    let (steps, quiet) = plan::plan(steps, quiet, work).await?;
    rest.extend(order::run(&steps, quiet, calls, work).await?);
    rest.retain(|missed| missed.letter().is_none());
    rest.sort_by_key(Missed::place);
    Ok(rest)
}
