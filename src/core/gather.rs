//! Builds small B-trees with little code.

/// Returns the collection of `items`, as `collect` does. Of equal keys, the last value stays.
///
/// Collecting into a B-tree compiles a sort of about 5 KB for each call, and generic code repeats that for each state
/// machine. This function inserts the items one by one, which is as fast for the members of a cluster.
pub(crate) fn gather<C: Default + Extend<T>, T>(items: impl IntoIterator<Item = T>) -> C {
    let mut collection = C::default();
    collection.extend(items);
    collection
}
