//! How a state becomes bytes and comes back: a `View` writes a snapshot or a long reply in chunks, and a
//! `Restorer` rebuilds a state from the chunks of a snapshot.

use alloc::vec::Vec;
use core::fmt;

#[cfg(doc)]
use super::Answer;
use super::StateError;
use crate::raft::Version;

/// An immutable view of a state or of a long reply, which is read as a sequence of byte chunks. Dropping a view
/// may be slow, and happens on the thread that read it.
pub trait View: Send + 'static {
    /// Appends the next chunk, of about `target` bytes, to `out`. Returns `false` if no data was left.
    ///
    /// [`Restorer::push`] later receives the same bytes, but possibly split at different positions.
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool;

    /// Estimates how many bytes of memory this view keeps alive. When the views of [long
    /// replies](Answer::Pieces) to queries retain more than the size of the state, a node aborts the oldest of
    /// those replies.
    ///
    /// An upper bound is acceptable, such as the size of everything that the view refers to. A better estimate
    /// divides bytes that are shared with the state or other views by the number of their owners.
    fn retained_bytes(&self) -> u64 {
        0
    }

    /// Returns the error that has ended this view early, if it reads from a source that can fail. Called after
    /// [`read`](Self::read) has returned `false`. A snapshot or a backup from such a view is not completed.
    fn take_error(&mut self) -> Option<StateError> {
        None
    }

    /// Hashes the state, in place of any [`read`](Self::read).
    #[doc(hidden)]
    fn fingerprint(&self) -> Option<super::Fingerprint> {
        None
    }
}

impl fmt::Debug for dyn View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("View")
    }
}

/// Rebuilds a state from the bytes of a snapshot, which arrive in chunks of any length.
pub trait Restorer: Send + 'static {
    /// The type of the state that is restored.
    type State;

    /// Says at which cluster version the snapshot was written. A replica calls this before the first chunk.
    fn note_version(&mut self, version: Version) {
        let _ = version;
    }

    /// Consumes the next chunk of the snapshot. The file's checksum has been verified, but an implementation
    /// should still validate the bytes.
    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError>;

    /// Returns the restored state. Called after the last chunk has been pushed.
    fn finish(self) -> Result<Self::State, RestoreError>;
}

/// Lets a `Vec<u8>` serve as the view of a state that is small enough to be serialized at once.
impl View for Vec<u8> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let rest = self.split_off(target.max(1).min(self.len()));
        let is_more = !self.is_empty();
        out.append(self);
        *self = rest;
        is_more
    }
}

/// A restorer for small states whose view is a `Vec<u8>`. It collects all chunks, and then builds the state
/// from the complete bytes.
#[derive(Debug)]
pub struct Whole<S> {
    bytes: Vec<u8>,
    state: core::marker::PhantomData<fn() -> S>,
}

impl<S> Default for Whole<S> {
    fn default() -> Self {
        Self { bytes: Vec::new(), state: core::marker::PhantomData }
    }
}

/// A state that can be built from the complete bytes of its view. This trait is implemented for every type that
/// implements `TryFrom<Vec<u8>, Error = RestoreError>`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be restored from the bytes of its view",
    label = "needs `impl TryFrom<Vec<u8>> for {Self}`",
    note = "write `impl TryFrom<Vec<u8>> for {Self} {{ type Error = quorate::replica::RestoreError; … }}`",
    note = "it gets the bytes that `view` returned"
)]
pub trait FromView: Sized + 'static {
    /// Builds the state from the bytes of a view.
    ///
    /// # Errors
    ///
    /// Fails if `bytes` is not a valid view of this type of state.
    fn from_view(bytes: Vec<u8>) -> Result<Self, RestoreError>;
}

#[diagnostic::do_not_recommend]
impl<S: TryFrom<Vec<u8>, Error = RestoreError> + 'static> FromView for S {
    fn from_view(bytes: Vec<u8>) -> Result<Self, RestoreError> {
        bytes.try_into()
    }
}

impl<S: FromView> Restorer for Whole<S> {
    type State = S;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<S, RestoreError> {
        S::from_view(self.bytes)
    }
}

/// The reason why a snapshot cannot be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreError {
    /// The snapshot has too few or too many bytes.
    Length,
    /// The snapshot has this version, which this build does not support.
    Version(u32),
    /// The snapshot's contents are invalid. The text says what is wrong.
    Malformed(&'static str),
    /// The snapshot is intact, but does not fit this build's types. The reason names the field.
    Incompatible(Reason),
}

/// A short text in a [`RestoreError`]. The text is stored in place, so that the error can be `Copy`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Reason {
    len: u8,
    bytes: [u8; 110],
}

impl Reason {
    /// Creates a reason from the whole characters within the first 110 bytes of `text`.
    pub fn new(text: &str) -> Self {
        let mut bytes = [0; 110];
        let len = text.floor_char_boundary(bytes.len());
        bytes[..len].copy_from_slice(&text.as_bytes()[..len]);
        Self { len: len as u8, bytes }
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.len.into()]).unwrap_or_default()
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length => f.write_str("the snapshot has the wrong length"),
            Self::Version(v) => {
                write!(f, "the snapshot (version {v}) needs a newer build, or belongs to another program")
            }
            Self::Malformed(what) => write!(f, "the snapshot is malformed: {what}"),
            Self::Incompatible(why) => {
                write!(f, "the snapshot does not fit this build's types: {}", why.as_str())
            }
        }
    }
}

impl core::error::Error for RestoreError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_vector_snapshot_round_trips_with_any_chunk_size() {
        #[derive(Debug, PartialEq)]
        struct Three([u8; 3]);
        impl TryFrom<Vec<u8>> for Three {
            type Error = RestoreError;
            fn try_from(bytes: Vec<u8>) -> Result<Self, RestoreError> {
                bytes.try_into().map(Self).map_err(|_| RestoreError::Length)
            }
        }
        for target in [0, 1, 2, 3, 100] {
            let (mut view, mut restorer) = (vec![1, 2, 3], Whole::<Three>::default());
            let mut piece = Vec::new();
            while view.read(target, &mut piece) {
                restorer.push(&piece).expect("takes all");
                piece.clear();
            }
            assert!(piece.is_empty());
            assert_eq!(restorer.finish(), Ok(Three([1, 2, 3])));
        }
        assert_eq!(Whole::<Three>::default().finish(), Err(RestoreError::Length));
    }
}
