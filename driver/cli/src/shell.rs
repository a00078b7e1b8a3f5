//! How a subcommand speaks to its caller: its lines, its failures and its exit code.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::OnceLock;

use crate::flags::Usage;

/// The exit code when a request certainly did not take effect, or the cluster did not answer.
pub const NOT_DONE: u8 = 3;

/// The exit code when it is unknown whether a request took effect.
pub const NOT_KNOWN: u8 = 4;

/// The error with which a subcommand fails.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid: exit code 2.
    Usage(Usage),
    /// Any other failure, with its exit code.
    Failed {
        /// The exit code.
        code: u8,
        /// The error message for the user. Empty if there is nothing to print.
        text: String,
    },
}

impl Failure {
    pub fn not_done(text: impl Display) -> Self {
        Self::Failed { code: NOT_DONE, text: text.to_string() }
    }

    /// Returns the exit code and the error message.
    pub fn into_parts(self) -> (u8, String) {
        match self {
            Self::Usage(Usage(text)) => (2, text),
            Self::Failed { code, text } => (code, text),
        }
    }
}

impl From<Usage> for Failure {
    fn from(usage: Usage) -> Self {
        Self::Usage(usage)
    }
}

/// The name of this program, if it is not `quorate`.
static NAME: OnceLock<String> = OnceLock::new();

/// Replaces `quorate` in a help text or message with the name of this program, so that a custom service shows
/// its own name.
pub fn named(text: &str) -> Cow<'_, str> {
    match NAME.get() {
        Some(name) => text.replace("quorate ", &format!("{name} ")).into(),
        None => text.into(),
    }
}

/// Takes the name of this program from the first word of its command line.
pub fn name_program(path: &OsStr) {
    let name = Path::new(path).file_name().map(|name| name.to_string_lossy().into_owned());
    let _ = NAME.set(name.filter(|name| !name.is_empty()).unwrap_or_else(|| "service".into()));
}

/// Converts the result of a subcommand into an exit code, and prints its error message, if any, to standard
/// error.
pub fn exit_code(done: Result<(), Failure>) -> u8 {
    let complain =
        |text: &str| complain(named(&format!("quorate: {text}")).replacen("quorate:", &own_name(), 1));
    match done {
        Ok(()) => 0,
        Err(failure) => {
            let (code, text) = failure.into_parts();
            if !text.is_empty() {
                complain(&text);
            }
            code
        }
    }
}

/// Returns the prefix of error messages: the program's name and a colon.
pub fn own_name() -> String {
    format!("{}:", program_name())
}

/// Returns the name by which this program was called.
pub fn program_name() -> &'static str {
    NAME.get().map_or("quorate", String::as_str)
}

/// Replaces control characters with `?`, so that untrusted text, such as a stored address, prints on a single
/// line.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// Prints a help text.
pub fn print(text: impl AsRef<str>) {
    say(named(text.as_ref().trim_end()));
}

/// Prints a line to standard error. Write errors are ignored, because there is nowhere to report them.
pub fn complain(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The first error of standard output, unless its reader has only gone, as `head` does.
static OUTPUT_ERROR: OnceLock<String> = OnceLock::new();

/// Prints a line to standard output and flushes it. An error does not abort the command; see [`check_output`].
pub fn say(line: impl Display) {
    let mut stdout = io::stdout().lock();
    is_written(writeln!(stdout, "{line}").and_then(|()| stdout.flush()));
}

/// Returns whether a write to standard output has succeeded, and keeps its error for [`check_output`].
pub fn is_written(result: io::Result<()>) -> bool {
    if let Err(error) = &result
        && error.kind() != ErrorKind::BrokenPipe
    {
        OUTPUT_ERROR.get_or_init(|| error.to_string());
    }
    result.is_ok()
}

/// Fails if some output of a command is lost, for example on a full disk.
pub fn check_output() -> Result<(), Failure> {
    let failure = |why| Usage(format!("the command has run, but its output is incomplete: {why}")).into();
    OUTPUT_ERROR.get().map(failure).map_or(Ok(()), Err)
}
