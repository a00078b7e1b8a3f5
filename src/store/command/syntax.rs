//! Parses the syntax of a command's arguments into a tree, for COMMAND DOCS and HELP. The notation is described
//! at [`with_arguments`](super::CommandInfo::with_arguments).

use alloc::vec::Vec;
use core::fmt;

/// An argument, as COMMAND DOCS describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Argument {
    /// The keyword that precedes the argument, such as `EX` in `EX seconds`.
    pub(crate) token: Option<&'static str>,
    pub(crate) kind: ArgumentKind,
    pub(crate) is_optional: bool,
    pub(crate) is_multiple: bool,
    /// Whether the keyword is repeated with each value, as in `GET a GET b`.
    pub(crate) repeats_token: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ArgumentKind {
    /// A keyword without a value, such as `NX`.
    Token,
    /// An argument that the client supplies, with its name and Redis's name for its type.
    Value {
        name: &'static str,
        of_type: &'static str,
    },
    Block(Vec<Argument>),
    OneOf(Vec<Argument>),
}

/// Parses a syntax description into a list of arguments. Never fails: an unknown type is treated as part of the
/// name, and an unmatched closing bracket ends the list.
pub(super) fn parse(mut syntax: &'static str) -> Vec<Argument> {
    sequence(&mut syntax)
}

fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    let mut all: Vec<Argument> = Vec::new();
    while let Some(next) = item(rest) {
        // Merge a keyword with the value or group that follows it, so that `EX seconds` becomes one argument.
        match all.last_mut() {
            Some(last) if last.is_bare_token() && next.token.is_none() && !next.is_optional => {
                *last = Argument { token: last.token, ..next };
            }
            _ => all.push(next),
        }
    }
    all
}

fn item(rest: &mut &'static str) -> Option<Argument> {
    *rest = rest.trim_start();
    let mut item = if eat(rest, "[") {
        Argument { is_optional: true, ..group(rest, "]") }
    } else if eat(rest, "(") {
        group(rest, ")")
    } else {
        let end = rest.find([' ', '[', ']', '(', ')', '|', '.']).unwrap_or(rest.len());
        let arg;
        (arg, *rest) = rest.split_at(end);
        Argument::of_word(arg)?
    };
    if eat(rest, "...") {
        (item.is_multiple, item.repeats_token) = (true, item.token.is_some());
    }
    Some(item)
}

fn group(rest: &mut &'static str, end: &str) -> Argument {
    let mut alternatives = Vec::new();
    while alternatives.is_empty() || eat(rest, "|") {
        alternatives.push(Argument::of_all(sequence(rest), ArgumentKind::Block));
    }
    eat(rest, end);
    Argument::of_all(alternatives, ArgumentKind::OneOf)
}

fn eat(rest: &mut &'static str, sign: &str) -> bool {
    rest.strip_prefix(sign).inspect(|after| *rest = after).is_some()
}

impl Argument {
    const fn of(kind: ArgumentKind) -> Self {
        Self { token: None, kind, is_optional: false, is_multiple: false, repeats_token: false }
    }

    fn of_word(arg: &'static str) -> Option<Self> {
        let (name, of_type) = match arg.rsplit_once(':') {
            _ if arg.is_empty() => return None,
            _ if !arg.bytes().any(|byte| byte.is_ascii_lowercase()) => {
                return Some(Self { token: Some(arg), ..Self::of(ArgumentKind::Token) });
            }
            Some((name, "int")) => (name, "integer"),
            Some((name, "float")) => (name, "double"),
            Some((name, "time")) => (name, "unix-time"),
            Some((name, of_type @ ("key" | "pattern"))) => (name, of_type),
            _ => (arg, if arg == "key" { "key" } else { "string" }),
        };
        Some(Self::of(ArgumentKind::Value { name, of_type }))
    }

    /// Combines several arguments into a block or a choice, as `join` determines. A single argument is returned
    /// unchanged.
    fn of_all(all: Vec<Self>, join: fn(Vec<Self>) -> ArgumentKind) -> Self {
        <[Self; 1]>::try_from(all).map_or_else(|all| Self::of(join(all)), |[only]| only)
    }

    fn is_bare_token(&self) -> bool {
        self.kind == ArgumentKind::Token && !self.is_optional && !self.is_multiple
    }
}

/// Formats the argument as HELP shows it, for example `[EX <seconds>|KEEPTTL]`.
impl fmt::Display for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join =
            |all: &[Self], by| all.iter().map(|it| alloc::format!("{it}")).collect::<Vec<_>>().join(by);
        let value = match &self.kind {
            ArgumentKind::Token => None,
            ArgumentKind::Value { name, .. } => Some(alloc::format!("<{name}>")),
            ArgumentKind::Block(all) => Some(join(all, " ")),
            ArgumentKind::OneOf(all) if self.is_optional && self.token.is_none() => Some(join(all, "|")),
            ArgumentKind::OneOf(all) => Some(alloc::format!("({})", join(all, "|"))),
        };
        let argv: Vec<_> =
            [self.token, value.as_deref(), self.is_multiple.then_some("...")].into_iter().flatten().collect();
        let (open, close) = if self.is_optional { ("[", "]") } else { ("", "") };
        write!(f, "{open}{}{close}", argv.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_syntax_is_parsed_into_a_tree() {
        let all =
            parse("key [NX|XX] [EX seconds:int] [GET pattern]... [ID id...] (field value)... TYPE (A|B)");
        let shown: Vec<_> = all.iter().map(ToString::to_string).collect();
        let expected =
            "<key> [NX|XX] [EX <seconds>] [GET <pattern> ...] [ID <id> ...] <field> <value> ... TYPE (A|B)";
        assert_eq!(shown.join(" "), expected);
        assert_eq!(all[0].kind, ArgumentKind::Value { name: "key", of_type: "key" });
        assert_eq!(all[2].kind, ArgumentKind::Value { name: "seconds", of_type: "integer" });
        assert_eq!((all[2].token, all[3].repeats_token, all[4].repeats_token), (Some("EX"), true, false));
    }

    #[test]
    fn malformed_argument_syntax_is_parsed_up_to_the_first_error() {
        for (syntax, arguments) in [("", 0), ("a ] b", 1), ("[a (b", 1), ("a . b", 1), ("[|]", 1), ("é:é", 1)]
        {
            assert_eq!(parse(syntax).len(), arguments, "{syntax}");
        }
    }
}
