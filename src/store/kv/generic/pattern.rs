//! The patterns of SORT, which name a string or a field of a hash for each element.

use alloc::vec::Vec;

use crate::kv::store::Db;

/// `prefix*suffix`, `prefix*suffix->field` or `#`. Only the first `*` stands for the element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pattern<'a> {
    /// `#` is the element itself.
    Element,
    /// Any other pattern without a `*` names nothing.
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
        // An arrow at the very end belongs to the key.
        match rest.windows(3).position(|next| next.starts_with(b"->")) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// The bytes that [`find`](Self::find) hashes for `element`.
    pub(super) fn hashed(self, element: &[u8]) -> usize {
        match self {
            Self::Element | Self::Nothing => 0,
            Self::Key { prefix, suffix, field } => {
                prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len)
            }
        }
    }

    /// What it names for `element`. A key of another type counts as missing. `key` is space for the name.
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
    fn a_field_follows_the_first_arrow_after_the_first_star() {
        let key = |prefix, suffix, field| Pattern::Key { prefix, suffix, field };
        assert_eq!(Pattern::new(b"a->b*c*->d->e"), key(b"a->b", b"c*", Some(b"d->e")));
        assert_eq!(Pattern::new(b"*->"), key(b"", b"->", None));
        assert_eq!(Pattern::new(b"#"), Pattern::Element);
        assert_eq!(Pattern::new(b"#->a"), Pattern::Nothing);
    }
}
