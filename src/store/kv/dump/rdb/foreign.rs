//! Skips RDB values of types that Quorate does not support, such as module values.
//!
//! An RDB value has no length prefix, so the reader must know the layout of the value to find the next key.

use super::Result;
use super::input::Reader;

/// A building block for describing the layout of RDB data that the reader skips.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Number,
    Text,
    Raw(u64),
    /// A count, followed by that number of repetitions of the given parts.
    Many(&'static [Part]),
    /// The data of a Redis module: a sequence of fields that each begin with a type tag, ended by the tag 0.
    Fields,
    /// A value of the array type of Redis 8.8.
    Array,
}

/// The layout of the metadata that Redis modules can attach to a key.
pub(super) const KEY_META: &[Part] = &[Part::Many(&[Part::Raw(4), Part::Fields])];

/// Returns the plural name and the layout of the unsupported type `code`, or `None` if the code is unknown.
pub(super) fn layout(code: u8) -> Option<(&'static str, &'static [Part])> {
    use Part::{Array, Fields, Number};
    Some(match code {
        7 => ("values of modules", &[Number, Fields]),
        28 => ("arrays", &[Array]),
        _ => return None,
    })
}

impl Reader<'_> {
    pub(super) fn pass(&mut self, parts: &[Part]) -> Result<()> {
        parts.iter().try_for_each(|part| match *part {
            Part::Number => self.number().map(drop),
            Part::Text => self.text().map(drop),
            Part::Raw(len) => self.bytes(len).map(drop),
            Part::Many(each) => (0..self.number()?).try_for_each(|_| self.pass(each)),
            Part::Fields => loop {
                let field = match self.number()? {
                    0 => return Ok(()),
                    1 | 2 => Part::Number,
                    3 => Part::Raw(4),
                    4 => Part::Raw(8),
                    5 => Part::Text,
                    _ => return Err(self.damaged("a module's field has no type")),
                };
                self.pass(&[field])?;
            },
            Part::Array => self.pass_array(),
        })
    }

    /// Skips an array value. The value consists of the element count, an optional next insertion position, and
    /// the elements, each of which begins with an index and a type tag.
    fn pass_array(&mut self) -> Result<()> {
        let count = self.number()?;
        if self.number()? == 1 {
            self.number()?;
        }
        (0..count).try_for_each(|_| match self.number().and_then(|_| self.number())? {
            0 | 3 => self.pass(&[Part::Text]),
            1 | 2 => self.pass(&[Part::Raw(8)]),
            _ => Err(self.damaged("an array's element has no type")),
        })
    }
}
