//! The BY and GET patterns of SORT, which map each element to a string key or to a field of a hash.

use alloc::vec::Vec;

use crate::kv::store::Db;

/// A parsed SORT pattern: `prefix*suffix`, `prefix*suffix->field` or `#`. The first `*` is replaced by the
/// element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pattern<'a> {
    /// The pattern `#`, which stands for the element itself.
    Element,
    /// A pattern without `*`, other than `#`. Such a pattern never finds a value.
    Nothing,
    Key {
        prefix: &'a [u8],
        suffix: &'a [u8],
        field: Option<&'a [u8]>,
    },
}

impl<'a> Pattern<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        // `->` introduces a field only if at least one byte follows it. A trailing `->` is part of the key
        // name.
        match rest.windows(3).position(|next| next.starts_with(b"->")) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// Returns the number of bytes that [`find`](Self::find) must hash to look up the key and field for
    /// `element`.
    pub(super) fn hashed(self, element: &[u8]) -> usize {
        match self {
            Self::Element | Self::Nothing => 0,
            Self::Key { prefix, suffix, field } => {
                prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len)
            }
        }
    }

    /// Estimates the length in bytes of what [`find`](Self::find) returns, without counting a hit or a miss.
    pub(super) fn peek_len(self, db: Db<'_>, element: &[u8]) -> usize {
        match self {
            Self::Element => element.len(),
            Self::Nothing => 0,
            Self::Key { prefix, suffix, .. } => {
                db.peek(&[prefix, element, suffix].concat()).map_or(0, |entry| {
                    let value = entry.value();
                    value.size() / value.as_collection().map_or(1, |hash| hash.slots().max(1))
                })
            }
        }
    }

    /// Looks up the value that this pattern refers to for `element`. A key of the wrong type is treated as
    /// missing. `key` is a scratch buffer for the key name.
    pub(super) fn find<'d>(self, db: Db<'d>, element: &'d [u8], key: &mut Vec<u8>) -> Option<&'d [u8]> {
        match self {
            Self::Element => Some(element),
            Self::Nothing => None,
            Self::Key { prefix, suffix, field } => {
                key.clear();
                [prefix, element, suffix].into_iter().for_each(|part| key.extend_from_slice(part));
                match field {
                    Some(field) => Some(db.hash(key).ok()?.get(field)?.value),
                    None => db.get(key)?.value().as_string(),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_pattern_is_parsed_into_a_key_and_a_hash_field() {
        let key = |prefix, suffix, field| Pattern::Key { prefix, suffix, field };
        assert_eq!(Pattern::new(b"a->b*c*->d->e"), key(b"a->b", b"c*", Some(b"d->e")));
        assert_eq!(Pattern::new(b"*->"), key(b"", b"->", None));
        assert_eq!(Pattern::new(b"#"), Pattern::Element);
        assert_eq!(Pattern::new(b"#->a"), Pattern::Nothing);
    }
}
