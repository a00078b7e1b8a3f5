//! The function libraries of FUNCTION LOAD, from feature level 1 on.
//!
//! The leader's interpreter loads a library, and stores the names and flags of its functions together with its
//! text. Other nodes can therefore list the functions without an interpreter.
//!
//! ```text
//! library = name · text · (function · facts)*       each preceded by its length, a little-endian u32
//! ```

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};

use super::sources::{Sha, sha_of};
use crate::internal::checksum;
use crate::internal::cow_map::CowMap;

#[derive(Debug)]
pub(crate) struct Library {
    pub(crate) name: Bytes,
    pub(crate) text: Bytes,
    pub(crate) sha: Sha,
    /// The library's functions. Each is a pair of its name and its metadata (flags and description), which the
    /// script runner has encoded.
    pub(crate) functions: Vec<[Bytes; 2]>,
    pub(crate) encoded: Bytes,
}

impl Library {
    /// Builds a library from `parts`: its name, its source text, and then the name and the metadata of each
    /// function.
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

/// All loaded function libraries. Cloning this value shares all its memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Libraries {
    by_name: CowMap<Bytes, Arc<Library>>,
    /// Maps the lowercase name of each function to its library, and to its index within that library.
    functions: CowMap<Bytes, (Arc<Library>, usize)>,
    bytes: usize,
    pub(crate) digest: u128,
}

impl Libraries {
    /// The maximum total size of all libraries, in bytes. The limit ensures that the output of FUNCTION DUMP
    /// fits into one command argument.
    pub(in crate::kv::store) const MAX_BYTES: usize = 8 << 20;

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Library> {
        self.by_name.iter().map(|(_, library)| &**library)
    }

    /// Returns the number of libraries and the number of functions.
    pub(crate) fn counts(&self) -> [usize; 2] {
        [self.by_name.len(), self.functions.len()]
    }

    /// Finds a function by its name, ignoring case. Returns its library and its index within that library.
    pub(crate) fn function(&self, name: &[u8]) -> Option<&(Arc<Library>, usize)> {
        self.functions.get(&name.to_ascii_lowercase()[..])
    }

    /// Adds a library, or replaces the library with the same name. Returns `None` if the total size would
    /// exceed `MAX_BYTES`.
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

    /// Removes the library `name` with its functions. Returns whether the library existed.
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
