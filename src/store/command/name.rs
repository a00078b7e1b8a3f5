//! Compares and finds the names of commands, which ignore case.

/// No name in a sorted table is longer.
const LONGEST: usize = 24;

/// The position of `name` in a table that is sorted by names in lower case.
pub(crate) fn position_by_name<T>(table: &[T], name: &[u8], name_of: impl Fn(&T) -> &str) -> Option<usize> {
    let mut space = [0; LONGEST];
    let lower = space.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    table.binary_search_by(|spec| name_of(spec).as_bytes().cmp(lower)).ok()
}

/// Whether two names differ in case at most. For constants.
pub(crate) const fn is_same(one: &str, other: &str) -> bool {
    let (one, other, mut at) = (one.as_bytes(), other.as_bytes(), 0);
    while at < one.len() && at < other.len() && one[at].eq_ignore_ascii_case(&other[at]) {
        at += 1;
    }
    at == one.len() && at == other.len()
}
