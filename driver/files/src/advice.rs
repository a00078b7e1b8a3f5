//! Knows whether this process has the operators' command line, so that messages can name its commands instead of methods.

use std::sync::OnceLock;

use quorate_core::internal::Advice;

static PROGRAM: OnceLock<String> = OnceLock::new();

/// Records that this process has the subcommands of `quorate-cli`, and that its operator calls it `program`.
pub fn advise_subcommands(program: String) {
    PROGRAM.get_or_init(|| program);
}

/// Returns the means that the reader of this process's messages has.
pub fn advice() -> Advice {
    PROGRAM.get().map_or(Advice::Methods, |program| Advice::Subcommands(program))
}
