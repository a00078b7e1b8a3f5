//! What Quorate cannot keep. The reader must know its layout to find the next key.

use super::Result;
use super::input::Reader;

/// What the formats of other types are made of.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Number,
    Text,
    Raw(u64),
    /// A count, and so many times these parts.
    Many(&'static [Part]),
    /// The tagged fields of a module.
    Fields,
    /// An array of Redis 8.8.
    Array,
}

/// What modules attach to a key.
pub(super) const KEY_META: &[Part] = &[Part::Many(&[Part::Raw(4), Part::Fields])];

/// The name of a type in the plural, and the parts of its values.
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

    /// A count, the position of the next insertion if there is one, and elements with an index and a tag.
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
