//! The calls and returns of answered operations, in real-time order. The search unlinks an operation when it
//! places it, and links it again when it backtracks.

/// An event on the timeline: the call or the return of the operation with this index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Call(usize),
    Return(usize),
}

/// A circular doubly linked list of all calls and returns. Position 0 is a sentinel between the last event and
/// the first.
#[derive(Debug)]
pub(super) struct Timeline {
    marks: Vec<Mark>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The list positions of the call and the return of each operation.
    places: Vec<(usize, usize)>,
}

impl Timeline {
    /// Builds the timeline from the moments of each operation's call and return. An operation of unknown
    /// outcome is given as `None`, and gets no events.
    pub(super) fn new(spans: impl Iterator<Item = Option<(u64, u64)>>) -> Self {
        let (mut moments, mut count) = (Vec::new(), 0);
        for (number, span) in spans.enumerate() {
            count = number + 1;
            if let Some((called, returned)) = span {
                moments.extend([(called, Mark::Call(number)), (returned, Mark::Return(number))]);
            }
        }
        moments.sort_unstable_by_key(|&(moment, _)| moment);
        let mut places = vec![(0, 0); count];
        for (at, (_, mark)) in moments.iter().enumerate() {
            match *mark {
                Mark::Call(number) => places[number].0 = at + 1,
                Mark::Return(number) => places[number].1 = at + 1,
            }
        }
        let len = moments.len() + 1;
        Self {
            marks: moments.into_iter().map(|(_, mark)| mark).collect(),
            next: (1..len).chain([0]).collect(),
            previous: [len - 1].into_iter().chain(0..len - 1).collect(),
            places,
        }
    }

    /// Returns the position of the first remaining event, or 0 if the list is empty.
    pub(super) fn first(&self) -> usize {
        self.next[0]
    }

    /// Returns the position that follows `place`.
    pub(super) fn after(&self, place: usize) -> usize {
        self.next[place]
    }

    /// Returns the event at the position `place`, or `None` for the sentinel.
    pub(super) fn mark(&self, place: usize) -> Option<Mark> {
        self.marks.get(place.checked_sub(1)?).copied()
    }

    /// Unlinks the call and the return of the operation `number`.
    pub(super) fn lift(&mut self, number: usize) {
        let (call, back) = self.places[number];
        for place in [call, back] {
            let (before, behind) = (self.previous[place], self.next[place]);
            self.next[before] = behind;
            self.previous[behind] = before;
        }
    }

    /// Links the operation `number` into the list again. Operations must be put back in the reverse order of
    /// their removal.
    pub(super) fn put_back(&mut self, number: usize) {
        let (call, back) = self.places[number];
        for place in [back, call] {
            let (before, behind) = (self.previous[place], self.next[place]);
            self.next[before] = place;
            self.previous[behind] = place;
        }
    }
}
