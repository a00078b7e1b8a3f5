//! Predicts the size of a connection's next read.

/// The maximum size predicted from a message that arrived over several reads. If a short message follows,
/// zeroing a larger buffer would cost more than the copy that the buffer could save.
const MAX_MESSAGE: usize = 256 << 10;

/// The predicted size of the next read, in bytes. It jumps up to a larger read immediately, and moves halfway
/// down towards a smaller read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadSize(usize);

impl ReadSize {
    /// Returns the predicted size of the next read, in bytes.
    pub(crate) fn get(self) -> usize {
        self.0
    }

    /// Records a read of `bytes`.
    pub(crate) fn record(&mut self, bytes: usize) {
        self.0 = bytes.max(usize::midpoint(self.0, bytes));
    }

    /// Records a read of `bytes` that continued a message of which `begun` bytes had already arrived. The
    /// prediction covers both, so that the next message of that length needs only one read and no copy into a
    /// larger buffer.
    pub(crate) fn record_continued(&mut self, begun: usize, bytes: usize) {
        self.record(bytes.max(begun.saturating_add(bytes).min(MAX_MESSAGE)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predicted_read_size_grows_immediately_and_decays_by_halves() {
        let mut read_size = ReadSize::default();
        read_size.record(1_000);
        assert_eq!(read_size.get(), 1_000);
        read_size.record(0);
        assert_eq!(read_size.get(), 500);
        (0..10).for_each(|_| read_size.record(16));
        assert!(read_size.get() < 32);
    }

    #[test]
    fn predicted_read_size_grows_to_fit_a_message_that_took_two_reads() {
        let mut read_size = ReadSize::default();
        read_size.record_continued(0, 65_536);
        read_size.record_continued(65_536, 36_944);
        assert_eq!(read_size.get(), 102_480);
        read_size.record_continued(8 << 20, 1);
        assert_eq!(read_size.get(), MAX_MESSAGE);
    }
}
