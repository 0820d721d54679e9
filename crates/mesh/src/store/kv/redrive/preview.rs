//! Finds the set of dead letters that a job would take.

use std::collections::{HashMap, HashSet};

use protocol::dead::{Filter, Preview};
use protocol::operation::Action;

use super::job::Member;
use super::redriver::KvRedriver;
use crate::delivery::dead_letter::plan::{Known, Plan};
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::{Entry, State};

/// The maximum number of dead letters in one job. Its set is stored as one bucket entry.
const MEMBERS_MAX: usize = 1_000;

impl KvRedriver {
    /// Finds the dead letters that match `filter`, adds those that must go with them, and stores the set under a token.
    pub(super) async fn plan(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        let mut letters = self.letters().all().await?;
        let is_picked = |letter: &StoredEntry<Letter>| filter.takes(&letter.candidate());
        let surplus = letters.iter().enumerate().filter(|(_, letter)| is_picked(letter)).nth(MEMBERS_MAX);
        let mut more = surplus.is_some();
        if let Some((index, _)) = surplus {
            letters.truncate(index);
        }
        let picked: HashSet<i64> = letters.iter().filter(|letter| is_picked(letter)).map(StoredEntry::id).collect();
        let missing = filter.ids.as_ref().map_or(0, |ids| ids.len().saturating_sub(picked.len()));
        let rows = self.known(&letters, &picked).await?;
        let mut plan = Plan::of(action, &rows, &self.engine.subscribers());
        if plan.members.len() > MEMBERS_MAX {
            // The set lists each dead letter after its predecessors, so any prefix is valid.
            more = true;
            plan.members.truncate(MEMBERS_MAX);
            plan.included = plan.included.min(MEMBERS_MAX);
        }
        let by_id: HashMap<i64, &StoredEntry<Letter>> = letters.iter().map(|letter| (letter.id(), letter)).collect();
        let members: Vec<Member> =
            plan.members.iter().filter_map(|id| by_id.get(id)).map(|letter| Member::from(*letter)).collect();
        let token = if members.is_empty() {
            None
        } else {
            let token = self.engine.context().clock.draw_id();
            self.jobs.remember(token, action, members).await?;
            Some(token)
        };
        Ok(plan.preview(action, token, missing, more))
    }

    /// Returns the picked dead letters and all undiscarded ones of their keys, in stream order.
    async fn known(&self, letters: &[StoredEntry<Letter>], picked: &HashSet<i64>) -> Result<Vec<Known>, KvError> {
        let key = |letter: &StoredEntry<Letter>| (letter.value.subscriber.clone(), letter.value.partition_key.clone());
        let is_picked = |letter: &StoredEntry<Letter>| picked.contains(&letter.id());
        let keys: HashSet<(String, String)> = letters.iter().filter(|letter| is_picked(letter)).map(key).collect();
        let goes_with = |letter: &&StoredEntry<Letter>| {
            is_picked(letter) || (!letter.value.is_discarded() && keys.contains(&key(letter)))
        };
        let letters: Vec<&StoredEntry<Letter>> = letters.iter().filter(goes_with).collect();
        let delivery = |letter: &&StoredEntry<Letter>| (letter.value.event_id, letter.value.subscriber.clone());
        let entries = self.inbox().entries(letters.iter().map(delivery).collect()).await?;
        let known = |letter: &&StoredEntry<Letter>| {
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
                settled: entry.is_some_and(|entry| entry.state == State::Settled),
                keeps_key_order: false,
                is_overtaken: false,
            }
        };
        Ok(letters.iter().map(known).collect())
    }
}
