//! Says why a value cannot be encoded or decoded, and where in the value the cause lies.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use crate::replica::Reason;

/// The number of steps that are shown at each end of a long path.
const SHOWN_STEPS: usize = 3;

/// The number of characters that are shown of a map's key, and of serde's message. Both can hold a client's text.
const SHOWN_KEY: usize = 40;
const SHOWN_REASON: usize = 200;

/// A reason with the path to the part of a value that it concerns, for example ``missing field `port`, at
/// `backends[2]` ``.
#[derive(Debug)]
pub(super) struct Problem(Box<Details>);

/// This is boxed so that the results of the usual path stay small.
#[derive(Debug)]
struct Details {
    why: String,
    /// The steps of the path, such as `.backends` and `[2]`. The innermost step comes first.
    steps: Vec<String>,
    /// The positions of the steps that may be keys of a map.
    keys: Vec<usize>,
}

impl Problem {
    pub(super) fn new(why: impl fmt::Display) -> Self {
        Self(Box::new(Details {
            why: one_line(&why.to_string(), SHOWN_REASON),
            steps: Vec::new(),
            keys: Vec::new(),
        }))
    }

    /// Adds the field or the key `name` to the front of the path.
    #[cold]
    pub(super) fn in_field(mut self, name: &str) -> Self {
        self.0.steps.push(format!(".{}", one_line(name, SHOWN_KEY)));
        self
    }

    /// Adds a position in a list, or a key that is not text, to the front of the path.
    #[cold]
    pub(super) fn in_element(mut self, position: impl fmt::Display) -> Self {
        self.0.steps.push(format!("[{}]", one_line(&position.to_string(), SHOWN_KEY)));
        self
    }

    /// Marks the front of the path as the key of a map.
    pub(super) fn at_key(mut self) -> Self {
        self.0.keys.extend(self.0.steps.len().checked_sub(1));
        self
    }

    /// Leaves out the keys in the path, and the text that serde quotes. The problem of a state goes to logs and to
    /// readiness probes, whose readers must not learn a key such as a session's token.
    pub(super) fn without_data(mut self) -> Self {
        let Details { why, steps, keys } = &mut *self.0;
        for at in keys.drain(..) {
            if let Some(step) = steps.get_mut(at) {
                *step = "[…]".into();
            }
        }
        if let Some((before, quoted)) = why.split_once('"') {
            *why = format!("{before}\"…\"{}", quoted.rsplit_once('"').map_or("", |it| it.1));
        }
        self
    }

    /// Removes the front of the path, for a value that this library has wrapped in a value of its own.
    pub(super) fn unwrapped(mut self) -> Self {
        self.0.steps.pop();
        self
    }

    /// Adds `offset` to the position in the list that is `depth` steps into the path, because only a slice of that list was
    /// decoded.
    #[cold]
    pub(super) fn shifted(mut self, depth: usize, offset: u64) -> Self {
        if let Some(step) = self.0.steps.iter_mut().nth_back(depth)
            && let Ok(position) = step.trim_matches(['[', ']']).parse::<u64>()
        {
            *step = format!("[{}]", position + offset);
        }
        self
    }

    /// Returns the text in a form that fits into a [`Reason`]. A long text keeps the beginning of its reason and the
    /// end of its path, because one of them names the field.
    pub(super) fn into_reason(mut self) -> Reason {
        loop {
            let text = self.to_string();
            match self.0.why.chars().count() {
                _ if Reason::new(&text).as_str() == text => return Reason::new(&text),
                len if len > SHOWN_KEY + 1 => self.0.why = one_line(&self.0.why, len - 2),
                _ if self.0.steps.len() > 1 => self.0.steps.truncate(self.0.steps.len() - 1),
                _ => return Reason::new(&text),
            }
        }
    }
}

/// Returns the first `most` characters of `text`, without control characters that could end a line of the log.
fn one_line(text: &str, most: usize) -> String {
    let mut characters = text.chars().map(|it| if it.is_control() { '?' } else { it });
    let mut line: String = characters.by_ref().take(most).collect();
    line.extend(characters.next().map(|_| '…'));
    line
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut steps: Vec<&str> = self.0.steps.iter().rev().map(String::as_str).collect();
        if steps.len() > 2 * SHOWN_STEPS {
            steps.splice(SHOWN_STEPS..steps.len() - SHOWN_STEPS, ["…"]);
        }
        match steps.concat() {
            path if path.is_empty() => f.write_str(&self.0.why),
            path => write!(f, "{}, at `{}`", self.0.why, path.strip_prefix('.').unwrap_or(&path)),
        }
    }
}

impl serde::ser::StdError for Problem {}

impl serde::ser::Error for Problem {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::new(why)
    }
}
