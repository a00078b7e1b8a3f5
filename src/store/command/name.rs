//! Case-insensitive comparison and lookup of command names.

/// An upper bound on the length of a name in a sorted command table, in bytes.
const LONGEST: usize = 24;

/// Returns the index of `name` in `table`, ignoring case. The table must be sorted by its lower-case names.
pub(crate) fn position_by_name<T>(table: &[T], name: &[u8], name_of: impl Fn(&T) -> &str) -> Option<usize> {
    let mut space = [0; LONGEST];
    let lower = space.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    table.binary_search_by(|spec| name_of(spec).as_bytes().cmp(lower)).ok()
}

/// Returns whether two names are equal, ignoring ASCII case. Can be used in constant expressions.
pub(crate) const fn is_same(one: &str, other: &str) -> bool {
    let (one, other, mut at) = (one.as_bytes(), other.as_bytes(), 0);
    while at < one.len() && at < other.len() && one[at].eq_ignore_ascii_case(&other[at]) {
        at += 1;
    }
    at == one.len() && at == other.len()
}
