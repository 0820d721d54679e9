//! What an operation would do, before it does it: the exact set, and a token that is good for that set only.

use std::collections::{HashMap, HashSet};

use control::dead::{Filter, Preview};
use control::operation::Action;

use super::operation::Member;
use super::redriver::KvRedriver;
use crate::delivery::dead_letter::plan::{Known, Plan};
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::{Entry, State};

/// Letters that one operation takes at most: its set is one entry of the bucket.
const MEMBERS_MAX: usize = 1_000;

impl KvRedriver {
    /// Finds what agrees with `filter`, adds what has to go with it, and remembers the set under a token.
    pub(super) async fn plan(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        let mut letters = self.letters().all().await?;
        let is_picked = |letter: &Placed<Letter>| filter.takes(&letter.candidate());
        let surplus = letters.iter().enumerate().filter(|(_, letter)| is_picked(letter)).nth(MEMBERS_MAX);
        let mut more = surplus.is_some();
        if let Some((index, _)) = surplus {
            letters.truncate(index);
        }
        let picked: HashSet<i64> = letters.iter().filter(|letter| is_picked(letter)).map(Placed::id).collect();
        let missing = filter.ids.as_ref().map_or(0, |ids| ids.len().saturating_sub(picked.len()));
        let rows = self.known(&letters, &picked).await?;
        let mut plan = Plan::of(action, &rows, &self.subscribers());
        if plan.members.len() > MEMBERS_MAX {
            // What is before a letter is before it in the set, too: any beginning of it can be done.
            more = true;
            plan.members.truncate(MEMBERS_MAX);
            plan.included = plan.included.min(MEMBERS_MAX);
        }
        let by_id: HashMap<i64, &Placed<Letter>> = letters.iter().map(|letter| (letter.id(), letter)).collect();
        let members: Vec<Member> =
            plan.members.iter().filter_map(|id| by_id.get(id)).map(|letter| Member::from(*letter)).collect();
        let token = if members.is_empty() {
            None
        } else {
            let token = self.delivery().context.clock.draw_id();
            self.operations.remember(token, action, members).await?;
            Some(token)
        };
        Ok(plan.preview(action, token, missing, more))
    }

    /// The letters that were picked and all others of their keys that wait, in the order of the stream.
    async fn known(&self, letters: &[Placed<Letter>], picked: &HashSet<i64>) -> Result<Vec<Known>, KvError> {
        let key = |letter: &Placed<Letter>| (letter.value.subscriber.clone(), letter.value.partition_key.clone());
        let is_picked = |letter: &Placed<Letter>| picked.contains(&letter.id());
        let keys: HashSet<(String, String)> = letters.iter().filter(|letter| is_picked(letter)).map(key).collect();
        let goes_with = |letter: &&Placed<Letter>| {
            is_picked(letter) || (!letter.value.is_discarded() && keys.contains(&key(letter)))
        };
        let letters: Vec<&Placed<Letter>> = letters.iter().filter(goes_with).collect();
        let delivery = |letter: &&Placed<Letter>| (letter.value.event_id, letter.value.subscriber.clone());
        let entries = self.inbox().entries(letters.iter().map(delivery).collect()).await?;
        let known = |letter: &&Placed<Letter>| {
            let Letter { subscriber, partition_key, state, reason, attempts, event_id, .. } = &letter.value;
            let entry: Option<&Entry> = entries.get(&(*event_id, subscriber.clone()));
            Known {
                id: letter.id(),
                subscriber: subscriber.clone(),
                key: partition_key.clone(),
                state: state.clone(),
                reason: reason.clone(),
                attempts: i32::try_from(*attempts).unwrap_or(i32::MAX),
                picked: is_picked(letter),
                remembered: entry.is_some(),
                settled: entry.is_some_and(|entry| entry.state == State::Settled),
            }
        };
        Ok(letters.iter().map(known).collect())
    }
}
