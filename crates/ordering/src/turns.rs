//! The keys that may start, in a queue for each tenant. Tenants take turns, so one with many keys delays no other.

use std::collections::{BTreeMap, VecDeque};

use crate::message::Tenant;

/// Messages without a tenant share one queue.
type TenantId = Option<i64>;

#[derive(Debug, Default)]
pub(crate) struct Turns {
    queues: BTreeMap<TenantId, Queue>,
    /// The tenants that have a key in their queue, the next one first.
    order: VecDeque<TenantId>,
}

#[derive(Debug, Default)]
struct Queue {
    /// In the order in which they became ready.
    keys: VecDeque<String>,
    running: usize,
    running_max: usize,
}

impl Queue {
    fn startable(&self) -> usize {
        self.keys.len().min(self.running_max.saturating_sub(self.running))
    }
}

impl Turns {
    pub(crate) fn push(&mut self, key: String, tenant: Option<Tenant>) {
        let id = tenant.map(|tenant| tenant.id);
        let queue = self.queues.entry(id).or_default();
        if queue.keys.is_empty() {
            self.order.push_back(id);
        }
        queue.running_max = tenant.map_or(usize::MAX, |tenant| tenant.running_max);
        queue.keys.push_back(key);
    }

    /// Takes the next key that may start. It counts as running for the returned tenant until [`Turns::ended`].
    pub(crate) fn pop(&mut self, may_start: impl Fn(&String) -> bool) -> Option<(String, TenantId)> {
        let (turn, place) = self.order.iter().enumerate().find_map(|(turn, id)| {
            let queue = self.queues.get(id).filter(|queue| queue.startable() > 0)?;
            Some((turn, queue.keys.iter().position(&may_start)?))
        })?;
        let id = self.order.remove(turn)?;
        let queue = self.queues.get_mut(&id)?;
        let key = queue.keys.remove(place)?;
        queue.running += 1;
        if !queue.keys.is_empty() {
            self.order.push_back(id);
        }
        Some((key, id))
    }

    pub(crate) fn ended(&mut self, id: TenantId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.running -= 1;
        if queue.running == 0 && queue.keys.is_empty() {
            self.queues.remove(&id);
        }
    }

    /// The number of keys that may start now.
    pub(crate) fn startable(&self) -> usize {
        self.queues.values().map(Queue::startable).sum()
    }

    /// The keys of each tenant, in the order in which they would start.
    pub(crate) fn of_tenants(&self) -> impl Iterator<Item = &VecDeque<String>> {
        self.queues.iter().filter(|(id, _)| id.is_some()).map(|(_, queue)| &queue.keys)
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.queues.retain(|_, queue| {
            queue.keys.retain(&is_kept);
            queue.running > 0 || !queue.keys.is_empty()
        });
        self.order.retain(|id| self.queues.get(id).is_some_and(|queue| !queue.keys.is_empty()));
    }

    /// Moves the selected keys to the front of their queues.
    pub(crate) fn put_first(&mut self, is_selected: impl Fn(&String) -> bool) {
        for queue in self.queues.values_mut() {
            queue.keys.make_contiguous().sort_by_cached_key(|key| !is_selected(key));
        }
    }
}
