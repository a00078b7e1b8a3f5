//! Predicts the size of a connection's next read.

/// The highest prediction from a message that arrived in pieces. If a short message follows, clearing a
/// larger buffer costs more than the copy that it could save.
const MAX_MESSAGE: usize = 256 << 10;

/// The predicted size. It rises to a larger read at once, and falls halfway to a smaller one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadSize(usize);

impl ReadSize {
    /// Bytes that the next read may bring.
    pub(crate) fn get(self) -> usize {
        self.0
    }

    /// Records a read of `bytes`.
    pub(crate) fn record(&mut self, bytes: usize) {
        self.0 = bytes.max(usize::midpoint(self.0, bytes));
    }

    /// Records a read that added `bytes` to the `begun` bytes of a message. The next message of that length
    /// then takes one read, and is not copied into a larger buffer.
    pub(crate) fn record_continued(&mut self, begun: usize, bytes: usize) {
        self.record(bytes.max(begun.saturating_add(bytes).min(MAX_MESSAGE)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_at_once_and_falls_soon() {
        let mut read_size = ReadSize::default();
        read_size.record(1_000);
        assert_eq!(read_size.get(), 1_000);
        read_size.record(0);
        assert_eq!(read_size.get(), 500);
        (0..10).for_each(|_| read_size.record(16));
        assert!(read_size.get() < 32);
    }

    #[test]
    fn a_message_in_pieces_counts_whole_up_to_a_limit() {
        let mut read_size = ReadSize::default();
        read_size.record_continued(0, 65_536);
        read_size.record_continued(65_536, 36_944);
        assert_eq!(read_size.get(), 102_480);
        read_size.record_continued(8 << 20, 1);
        assert_eq!(read_size.get(), MAX_MESSAGE);
    }
}
