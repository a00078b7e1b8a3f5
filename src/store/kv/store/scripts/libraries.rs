//! The libraries of FUNCTION LOAD, from level 1 on. The leader's interpreter has found their functions, so no other
//! node needs one to list them.
//!
//! ```text
//! library = name · text · (function · facts)*       each behind its length, a little-endian u32
//! ```

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};

use super::sources::{Sha, sha_of};
use crate::checksum;
use crate::cow_map::CowMap;

#[derive(Debug)]
pub(crate) struct Library {
    pub(crate) name: Bytes,
    pub(crate) text: Bytes,
    pub(crate) sha: Sha,
    /// Each name with what the runner of scripts has noted about the function.
    pub(crate) functions: Vec<[Bytes; 2]>,
    pub(crate) encoded: Bytes,
}

impl Library {
    /// `parts` are the name, the text, and two for each function.
    pub(crate) fn of<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut encoded = Vec::new();
        for part in parts {
            encoded.put_u32_le(part.len().try_into().ok()?);
            encoded.put_slice(part);
        }
        Self::decode(&encoded)
    }

    pub(in crate::kv) fn decode(bytes: &[u8]) -> Option<Self> {
        let encoded = Bytes::copy_from_slice(bytes);
        let mut rest = &encoded[..];
        let mut part = || {
            let len = rest.try_get_u32_le().ok()?;
            rest.split_off(..len as usize).map(|it| encoded.slice_ref(it))
        };
        let (name, text) = (part()?, part()?);
        let functions = core::iter::from_fn(|| Some([part()?, part()?])).collect();
        Some(Self { name, sha: sha_of(&text), text, functions, encoded })
    }

    fn counted(&self) -> usize {
        self.encoded.len() + 256 * (1 + self.functions.len())
    }
}

/// A clone shares all memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Libraries {
    by_name: CowMap<Bytes, Arc<Library>>,
    /// The library of each function and its place there, by the name in lower case.
    functions: CowMap<Bytes, (Arc<Library>, usize)>,
    bytes: usize,
    pub(crate) digest: u128,
}

impl Libraries {
    /// Their most bytes. So a FUNCTION DUMP fits into one argument.
    pub(in crate::kv::store) const MAX_BYTES: usize = 8 << 20;

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Library> {
        self.by_name.iter().map(|(_, library)| &**library)
    }

    /// The numbers of libraries and of functions.
    pub(crate) fn counts(&self) -> [usize; 2] {
        [self.by_name.len(), self.functions.len()]
    }

    /// Finds a function by its name, in any case.
    pub(crate) fn function(&self, name: &[u8]) -> Option<&(Arc<Library>, usize)> {
        self.functions.get(&name.to_ascii_lowercase()[..])
    }

    /// Adds or replaces a library. `None` if there is no room.
    pub(crate) fn insert(&mut self, library: Library) -> Option<()> {
        self.remove(&library.name);
        self.bytes = Some(self.bytes + library.counted()).filter(|bytes| *bytes <= Self::MAX_BYTES)?;
        self.digest = self.digest.wrapping_add(checksum::wide(&library.encoded, 0));
        let library = Arc::new(library);
        for (at, [name, _]) in library.functions.iter().enumerate() {
            self.functions.insert(name.to_ascii_lowercase().into(), (library.clone(), at));
        }
        self.by_name.insert(library.name.clone(), library);
        Some(())
    }

    /// Returns whether it was there.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let Some(library) = self.by_name.remove(&Bytes::copy_from_slice(name)) else { return false };
        self.bytes -= library.counted();
        self.digest = self.digest.wrapping_sub(checksum::wide(&library.encoded, 0));
        library
            .functions
            .iter()
            .for_each(|[name, _]| _ = self.functions.remove(&name.to_ascii_lowercase().into()));
        true
    }
}
