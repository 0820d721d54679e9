//! Chooses between atomic batches and pipelined publishes by measuring both. No I/O.
//!
//! With `sync_interval: always`, a single server syncs each single message. An atomic batch costs about six syncs on
//! nats-server 2.15, however long it is, but still one for each message on 2.14. With the default setting, or on three servers,
//! single messages are faster. So the cost per message of both methods is tracked for each size class, and the slower one is
//! retried occasionally.

use std::time::Duration;

/// Most messages in one atomic batch: the server's limit.
pub(crate) const BATCH_MAX: usize = 1_000;

/// Below this, a batch's fixed cost (staging on disk) never pays.
const BATCH_MIN: usize = 8;

/// Where a batch is assumed to win before anything was measured.
const BATCH_ASSUMED: usize = 20;

/// The number of rounds in a class after which the slower method is measured again.
const EXPLORE_EVERY: u32 = 256;

/// In which round the other way is first measured, for sizes at which either may win.
const EXPLORE_FIRST: u32 = 8;

/// How to publish a round of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// As single messages, many in flight.
    Pipelined,
    /// All as one atomic batch.
    Batch,
}

/// Smoothed cost per message of both ways, by size class.
#[derive(Debug, Default)]
pub(crate) struct MethodChoice {
    classes: [Class; 11],
}

#[derive(Debug, Default, Clone, Copy)]
struct Class {
    pipelined: Option<f64>,
    batch: Option<f64>,
    rounds: u32,
}

impl MethodChoice {
    /// Chooses the method for a round of this many messages.
    pub(crate) fn choose(&mut self, messages: usize) -> Method {
        if messages < BATCH_MIN {
            return Method::Pipelined;
        }
        let class = &mut self.classes[size_class(messages)];
        class.rounds = class.rounds.wrapping_add(1);
        let faster = match (class.pipelined, class.batch) {
            (Some(pipelined), Some(batch)) if pipelined < batch => Method::Pipelined,
            (Some(_), Some(_)) => Method::Batch,
            _ if messages >= BATCH_ASSUMED => Method::Batch,
            _ => Method::Pipelined,
        };
        let is_assumed = class.pipelined.is_none() || class.batch.is_none();
        let explores = class.rounds.is_multiple_of(EXPLORE_EVERY)
            || (is_assumed && class.rounds == EXPLORE_FIRST && messages < 2 * BATCH_ASSUMED);
        match (explores, faster) {
            (false, faster) => faster,
            (true, Method::Batch) => Method::Pipelined,
            (true, Method::Pipelined) => Method::Batch,
        }
    }

    /// Takes a measurement of a round in which all were stored.
    pub(crate) fn measured(&mut self, method: Method, messages: usize, elapsed: Duration) {
        if messages < BATCH_MIN {
            return;
        }
        let class = &mut self.classes[size_class(messages)];
        let slot = match method {
            Method::Pipelined => &mut class.pipelined,
            Method::Batch => &mut class.batch,
        };
        let cost = elapsed.as_secs_f64() / messages as f64;
        *slot = Some(slot.map_or(cost, |smoothed| smoothed + (cost - smoothed) / 8.0));
    }
}

/// Classes of doubling size: 8-15, 16-31, ... all from 1024 together.
fn size_class(messages: usize) -> usize {
    (messages.max(1).ilog2() as usize).min(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_messages_go_one_by_one_and_a_backlog_as_a_batch_until_measured() {
        let mut choice = MethodChoice::default();
        assert_eq!(choice.choose(1), Method::Pipelined);
        assert_eq!(choice.choose(12), Method::Pipelined);
        assert_eq!(choice.choose(20), Method::Batch);
        assert_eq!(choice.choose(1_000), Method::Batch);
    }

    #[test]
    fn the_measured_faster_way_wins_in_its_class_only() {
        let mut choice = MethodChoice::default();
        choice.measured(Method::Batch, 800, Duration::from_millis(40));
        choice.measured(Method::Pipelined, 800, Duration::from_millis(12));
        assert_eq!(choice.choose(700), Method::Pipelined);
        assert_eq!(choice.choose(200), Method::Batch, "another class, nothing measured there");
    }

    #[test]
    fn the_slower_way_is_tried_again_now_and_then() {
        let mut choice = MethodChoice::default();
        choice.measured(Method::Batch, 512, Duration::from_millis(10));
        choice.measured(Method::Pipelined, 512, Duration::from_millis(90));
        let rounds = 2 * EXPLORE_EVERY as usize;
        let explored = (0..rounds).filter(|_| choice.choose(512) == Method::Pipelined).count();
        assert_eq!(explored, 2);
    }
}
