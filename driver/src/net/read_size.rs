//! How much a connection is expected to send at once.

/// The most that is expected because of a message that came in pieces. Space for more takes longer to
/// clear than the copy that it saves, if a short message comes next.
const WHOLE_MOST: usize = 256 << 10;

/// Follows what single reads have brought: up at once, and down by half with each read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Appetite(usize);

impl Appetite {
    /// Bytes that the next read may bring.
    pub(crate) fn get(self) -> usize {
        self.0
    }

    /// A read has brought so many.
    pub(crate) fn had(&mut self, bytes: usize) {
        self.0 = bytes.max(usize::midpoint(self.0, bytes));
    }

    /// A read has added `bytes` to the `begun` bytes of a message. The next message of that length then
    /// takes one read, and is not copied into a larger buffer.
    pub(crate) fn had_after(&mut self, begun: usize, bytes: usize) {
        self.had(bytes.max(begun.saturating_add(bytes).min(WHOLE_MOST)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_at_once_and_falls_soon() {
        let mut appetite = Appetite::default();
        appetite.had(1_000);
        assert_eq!(appetite.get(), 1_000);
        appetite.had(0);
        assert_eq!(appetite.get(), 500);
        (0..10).for_each(|_| appetite.had(16));
        assert!(appetite.get() < 32);
    }

    #[test]
    fn a_message_in_pieces_counts_whole_up_to_a_limit() {
        let mut appetite = Appetite::default();
        appetite.had_after(0, 65_536);
        appetite.had_after(65_536, 36_944);
        assert_eq!(appetite.get(), 102_480);
        appetite.had_after(8 << 20, 1);
        assert_eq!(appetite.get(), WHOLE_MOST);
    }
}
