//! A queue in which connections take turns, however many items each has.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, VecDeque};

use super::LinkId;

pub(super) struct Turns<T> {
    order: VecDeque<LinkId>,
    /// The items of each connection in `order`. No queue is empty.
    items: BTreeMap<LinkId, VecDeque<T>>,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { order: VecDeque::new(), items: BTreeMap::new() }
    }
}

impl<T> Turns<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn push(&mut self, link: LinkId, item: T) {
        let items = self.items.entry(link).or_default();
        if items.is_empty() {
            self.order.push_back(link);
        }
        items.push_back(item);
    }

    /// Returns the oldest item of the connection whose turn it is.
    pub(super) fn pop(&mut self) -> Option<T> {
        let link = self.order.pop_front()?;
        let Entry::Occupied(mut items) = self.items.entry(link) else { return None };
        let item = items.get_mut().pop_front();
        if items.get().is_empty() {
            items.remove();
        } else {
            self.order.push_back(link);
        }
        item
    }
}
