//! Checks that a history of appends and reads on one key is linearizable.
//!
//! Each append has a unique tail, so the check needs no search. A read that began after the last acknowledged
//! append shows the only order in which the appends can have run. Every call must then fit that order: its reply
//! must be the reply at its position, and it must not stand before a call that had ended when it began.
//!
//! An append without a reply may have run once, at any time after it began, or never.

#[derive(Debug, Clone, PartialEq)]
pub enum End {
    /// The call has no reply, and may have run.
    Unknown,
    /// The call was refused, and must never run.
    NotDone,
    /// An append has returned the new length of the value.
    Length(usize),
    /// A read has returned the value, or `None` for a missing key.
    Value(Option<String>),
}

#[derive(Debug)]
pub struct Call {
    /// The text that an append adds, or `None` for a read. It is unique, and its only space is at its end.
    tail: Option<String>,
    pub end: End,
    /// The positions of the request and of the reply among all events of the history.
    began: u64,
    ended: u64,
}

/// The calls on one key. Requests and replies are recorded in the order in which they happen.
#[derive(Debug, Default)]
pub struct History {
    pub calls: Vec<Call>,
    events: u64,
}

impl History {
    /// Records the request of an append with this `tail`, or of a read. Returns the number of the call.
    pub fn begin(&mut self, tail: Option<String>) -> usize {
        self.events += 1;
        self.calls.push(Call { tail, end: End::Unknown, began: self.events, ended: u64::MAX });
        self.calls.len() - 1
    }

    pub fn end(&mut self, call: usize, end: End) {
        self.events += 1;
        if end != End::Unknown {
            (self.calls[call].end, self.calls[call].ended) = (end, self.events);
        }
    }

    /// Returns whether a read has been answered that began after the last reply to an append.
    pub fn is_complete(&self) -> bool {
        let appends = self.calls.iter().filter(|it| matches!(it.end, End::Length(_)));
        let last = appends.map(|it| it.ended).max().unwrap_or(0);
        self.calls.iter().any(|it| matches!(it.end, End::Value(_)) && it.began > last)
    }

    /// Returns an error unless the history is linearizable. The history must be [complete](Self::is_complete).
    pub fn check(&self) -> Result<(), String> {
        let values = self.calls.iter().filter_map(|it| match &it.end {
            End::Value(value) => value.as_deref(),
            _ => None,
        });
        let longest = values.max_by_key(|it| it.len()).unwrap_or_default();

        // Put the calls in order: each append that the longest value shows, followed by the reads that saw it last.
        let reads_of = |value: Option<&str>| {
            let end = End::Value(value.map(String::from));
            self.calls.iter().filter(move |it| it.end == end)
        };
        let (mut order, mut length): (Vec<&Call>, _) = (reads_of(None).collect(), 0);
        for tail in longest.split_inclusive(' ') {
            let has_tail = |call: &Call| call.tail.as_deref() == Some(tail);
            let append = self.calls.iter().find(|it| has_tail(it));
            let append = append.ok_or_else(|| format!("no client has appended {tail:?}"))?;
            length += tail.len();
            if order.iter().any(|it| has_tail(it)) {
                return Err(format!("{append:?} has run twice"));
            } else if ![End::Unknown, End::Length(length)].contains(&append.end) {
                return Err(format!("{append:?} has run, and has made the length {length}"));
            }
            order.push(append);
            order.extend(reads_of(Some(&longest[..length])));
        }

        for call in self.calls.iter().filter(|it| matches!(it.end, End::Length(_) | End::Value(_))) {
            let position = order.iter().position(|it| it.began == call.began);
            let position = position.ok_or_else(|| format!("{call:?} does not fit the value {longest:?}"))?;
            // Reads of the same value are in the order of their requests, so they never contradict each other.
            if let Some(later) = order[..position].iter().find(|it| it.began > call.ended) {
                return Err(format!("{later:?} has run before {call:?}, which had already ended"));
            }
        }
        Ok(())
    }
}

/// Checks a history in which each call ends before the next call begins. A call without a tail is a read.
fn check_in_sequence(calls: &[(&str, End)]) -> Result<(), String> {
    let mut history = History::default();
    for (tail, end) in calls {
        let call = history.begin(Some(tail.to_string()).filter(|it| !it.is_empty()));
        history.end(call, end.clone());
    }
    assert!(history.is_complete());
    history.check()
}

fn read(value: &str) -> (&'static str, End) {
    ("", End::Value(Some(value.to_owned()).filter(|it| !it.is_empty())))
}

#[test]
fn append_without_a_reply_may_run_late_or_never() {
    let calls = [read(""), ("a ", End::Unknown), ("b ", End::Unknown), ("c ", End::Length(2))];
    assert_eq!(check_in_sequence(&[&calls[..], &[read("c "), read("c a "), read("c a ")]].concat()), Ok(()));
}

#[test]
fn each_kind_of_violation_is_found() {
    let (a, b, unknown) = (|| ("a ", End::Length(2)), || ("b ", End::Length(4)), || ("a ", End::Unknown));
    let violations = [
        ("a lost write", vec![a(), read("")]),
        ("a write that ran twice", vec![unknown(), read("a a ")]),
        ("a refused write that ran", vec![("a ", End::NotDone), read("a ")]),
        ("a write that no client sent", vec![read("a ")]),
        ("a wrong reply", vec![b(), read("b ")]),
        ("writes in the wrong order", vec![b(), a(), read("a b ")]),
        ("a stale read", vec![a(), b(), read("a "), read("a b ")]),
        ("a read that goes back", vec![unknown(), read("a "), read("")]),
        ("a read of the future", vec![read("a "), unknown()]),
        ("values that diverge", vec![unknown(), ("b ", End::Unknown), read("a "), read("b a ")]),
        ("a torn write", vec![unknown(), read("a"), read("a ")]),
    ];
    for (what, calls) in violations {
        assert!(check_in_sequence(&calls).is_err(), "{what}");
    }
}
