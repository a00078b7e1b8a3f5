//! Parses ACL rules, such as `+@read` or `~cache:*`. Passwords are hashed during parsing, and never appear in
//! error messages.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use sha2::{Digest, Sha256};

use crate::command::{Categories, CommandInfo, Permissions};
use crate::gateway::table::Commands;

const SYNTAX: &str = "Syntax error";
const UNKNOWN: &str = "Unknown command or category name in ACL";
pub(super) const BY_DATABASE: &str = "Permissions cannot be limited to databases";

/// Commands of Redis and Valkey that rules may name even if this server lacks them, as in `+@all -debug`.
const OF_REDIS: &str = include_str!("redis_commands.txt");

pub(crate) fn is_of_redis(name: &[u8]) -> bool {
    words(OF_REDIS.as_bytes()).any(|known| known == name)
}

/// The SHA-256 of a password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hash([u8; 32]);

impl Hash {
    pub(crate) fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    fn parse(hex: &[u8]) -> Result<Self, &'static str> {
        let digit = |digit: &u8| b"0123456789abcdef".iter().position(|known| known == digit);
        let byte = |pair: &[u8]| Some((digit(pair.first()?)? << 4 | digit(pair.get(1)?)?) as u8);
        let bytes: Option<Vec<u8>> = hex.chunks(2).map(byte).collect();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
        )
    }

    /// Compares two hashes in constant time, to prevent timing attacks.
    pub(super) fn is(&self, other: &Self) -> bool {
        subtle::ConstantTimeEq::ct_eq(&self.0[..], &other.0[..]).into()
    }

    pub(super) fn hex(&self) -> String {
        self.0.iter().map(|byte| alloc::format!("{byte:02x}")).collect()
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hash(..)")
    }
}

/// A parsed ACL rule, with its original text for error messages. Passwords in the text are redacted.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(super) change: Change,
    pub(crate) shown: Vec<u8>,
}

/// What a rule changes about a user.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Nothing,
    Enable(bool),
    /// Removes all passwords. Afterwards the user accepts any password if `accepts_any` is set (`nopass`), and
    /// no password otherwise (`resetpass`).
    ClearPasswords {
        accepts_any: bool,
    },
    AddPassword(Hash),
    RemovePassword(Hash),
    Grant(Grant),
    AddSelector(Vec<Grant>),
    ClearSelectors,
    Reset,
}

/// A change to the commands, keys or channels that an ACL selector allows.
#[derive(Debug, Clone)]
pub(super) enum Grant {
    /// Allows all keys (`allkeys`) if `true`, or no keys (`resetkeys`) if `false`.
    AllKeys(bool),
    Keys(Permissions, Vec<u8>),
    AllChannels(bool),
    Channels(Vec<u8>),
    AllCommands(bool),
    Commands(bool, Target),
}

/// The commands that a `+` or `-` rule refers to. Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    Category(Categories),
    Command(Vec<u8>),
    /// A command restricted to one subcommand or first argument, as in `+config|get` or `+select|0`.
    Subcommand(Vec<u8>, Vec<u8>),
}

/// An error from parsing or applying an ACL rule.
#[derive(Debug)]
pub(crate) struct RuleError {
    /// The text of the offending rule, with any password redacted.
    pub(super) shown: Vec<u8>,
    /// The reason for the error, or `None` if a selector lacks its closing parenthesis.
    pub(super) why: Option<&'static str>,
}

impl RuleError {
    /// Formats the error as ACL SETUSER reports it.
    pub(crate) fn text(&self) -> String {
        let shown = String::from_utf8_lossy(&self.shown);
        match self.why {
            Some(why) => alloc::format!("ERR Error in ACL SETUSER modifier '{shown}': {why}"),
            None => alloc::format!("ERR Unmatched parenthesis in acl selector starting at '{shown}'."),
        }
    }
}

impl Rule {
    /// The maximum number of space-separated tokens in one user's rules. The limit exists because applying
    /// rules takes quadratic time.
    pub(crate) const MAX: usize = 1024;

    /// Parses a list of ACL rules. A selector in parentheses may span several arguments, and becomes one rule.
    ///
    /// Command names are validated if `commands` is given. Rules loaded from the catalog are parsed without it,
    /// because a newer build may have stored names that this build does not know.
    pub(crate) fn parse_all<'a>(
        mut argv: impl Iterator<Item = &'a [u8]>,
        commands: Option<&Commands>,
    ) -> Result<Vec<Self>, RuleError> {
        let mut rules = Vec::new();
        while let Some(first) = argv.next() {
            let mut text = first.to_vec();
            while text.starts_with(b"(") && !text.ends_with(b")") {
                text.push(b' ');
                text.extend(argv.next().ok_or_else(|| RuleError { shown: redacted(first), why: None })?);
            }
            let shown = redacted(&text);
            match Change::parse(&text, commands) {
                Ok(change) => rules.push(Self { change, shown }),
                Err(why) => return Err(RuleError { shown, why: Some(why) }),
            }
        }
        Ok(rules)
    }

    /// Returns `rules` adjusted for `acl-pubsub-default allchannels`. An `allchannels` rule is inserted at the
    /// start if the user `is_new`, after each `reset`, and at the start of each selector.
    pub(crate) fn with_open_channels(rules: &[Self], is_new: bool) -> Vec<Self> {
        let open = || Self { change: Change::Grant(Grant::AllChannels(true)), shown: Vec::new() };
        let mut all = Vec::from_iter(is_new.then(open));
        for mut rule in rules.iter().cloned() {
            let resets = matches!(rule.change, Change::Reset);
            if let Change::AddSelector(grants) = &mut rule.change {
                grants.insert(0, Grant::AllChannels(true));
            }
            all.extend([rule].into_iter().chain(resets.then(open)));
        }
        all
    }

    /// Returns the rules that `CONFIG SET requirepass` applies to the default user. An empty `password` means
    /// `nopass`.
    pub(crate) fn require(password: &[u8]) -> Vec<Self> {
        let add = (!password.is_empty()).then(|| Change::AddPassword(Hash::of(password)));
        let clear = Change::ClearPasswords { accepts_any: add.is_none() };
        [clear].into_iter().chain(add).map(|change| Self { change, shown: Vec::new() }).collect()
    }
}

/// Returns `rule` with everything redacted from the point where a password may begin. Hashes are redacted too,
/// because a malformed hash may be a plaintext password.
fn redacted(rule: &[u8]) -> Vec<u8> {
    let before = b" ".iter().chain(rule);
    let start = before.zip(rule).position(|(before, sign)| b" (".contains(before) && b"><#!".contains(sign));
    start.and_then(|at| rule.get(..=at)).map_or_else(|| rule.to_vec(), |kept| [kept, b"(redacted)"].concat())
}

/// Returns whether `text` contains no whitespace or NUL byte, so that it remains a single token when rules are
/// stored as text.
pub(crate) fn is_word(text: &[u8]) -> bool {
    !text.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}

/// Whether `arg` is a rule that adds or removes a password.
pub(crate) fn is_password(arg: &[u8]) -> bool {
    matches!(Change::parse(arg, None), Ok(Change::AddPassword(_) | Change::RemovePassword(_)))
}

pub(crate) fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|arg| !arg.is_empty())
}

/// Returns whether `rule` is a rule of a newer Redis or Valkey that has no effect here. Every user has access
/// to all databases, and this server has no array commands.
fn is_always_so(rule: &[u8]) -> bool {
    ["alldbs", "+@array", "-@array"].iter().any(|known| rule.eq_ignore_ascii_case(known.as_bytes()))
}

impl Change {
    fn parse(text: &[u8], commands: Option<&Commands>) -> Result<Self, &'static str> {
        Ok(match (&text.to_ascii_lowercase()[..], text) {
            (b"" | b"sanitize-payload" | b"skip-sanitize-payload", _) => Self::Nothing,
            _ if is_always_so(text) => Self::Nothing,
            (b"on", _) => Self::Enable(true),
            (b"off", _) => Self::Enable(false),
            (b"nopass", _) => Self::ClearPasswords { accepts_any: true },
            (b"resetpass", _) => Self::ClearPasswords { accepts_any: false },
            (b"clearselectors", _) => Self::ClearSelectors,
            (b"reset", _) => Self::Reset,
            (_, [b'>', password @ ..]) => Self::AddPassword(Hash::of(password)),
            (_, [b'<', password @ ..]) => Self::RemovePassword(Hash::of(password)),
            (_, [b'#', hex @ ..]) => Self::AddPassword(Hash::parse(hex)?),
            (_, [b'!', hex @ ..]) => Self::RemovePassword(Hash::parse(hex)?),
            (_, [b'(', inner @ .., b')']) => {
                // Reject a rule that ends in `)` inside a selector. When the stored rules are parsed again,
                // that parenthesis would close the selector early.
                let grant = |arg: &[u8]| {
                    if arg.ends_with(b")") { Err(SYNTAX) } else { Grant::parse(arg, commands) }
                };
                Self::AddSelector(
                    words(inner).filter(|arg| !is_always_so(arg)).map(grant).collect::<Result<_, _>>()?,
                )
            }
            _ => Self::Grant(Grant::parse(text, commands)?),
        })
    }
}

impl Grant {
    fn parse(text: &[u8], commands: Option<&Commands>) -> Result<Self, &'static str> {
        Ok(match (&text.to_ascii_lowercase()[..], text) {
            _ if !is_word(text) => return Err(SYNTAX),
            (b"allkeys" | b"~*", _) => Self::AllKeys(true),
            (b"resetkeys", _) => Self::AllKeys(false),
            (b"allchannels" | b"&*", _) => Self::AllChannels(true),
            (b"resetchannels", _) => Self::AllChannels(false),
            (b"allcommands" | b"+@all", _) => Self::AllCommands(true),
            (b"nocommands" | b"-@all", _) => Self::AllCommands(false),
            (b"resetdbs" | [b'd', b'b', b'=', ..], _) => return Err(BY_DATABASE),
            (_, [b'&', pattern @ ..]) => Self::Channels(pattern.into()),
            (_, [b'~', pattern @ ..]) => Self::Keys(Permissions::ALL, pattern.into()),
            (_, [b'%', rest @ ..]) => {
                let (letters, pattern) = split(rest, b'~').unwrap_or((rest, b""));
                let letters = letters.to_ascii_lowercase();
                if letters.is_empty() || !letters.iter().all(|letter| b"rw".contains(letter)) {
                    return Err(SYNTAX);
                }
                Self::Keys(
                    Permissions { read: letters.contains(&b'r'), write: letters.contains(&b'w') },
                    pattern.into(),
                )
            }
            ([sign @ (b'+' | b'-'), name @ ..], _) => {
                let (allows, target) = (*sign == b'+', Target::parse(name)?);
                if commands.is_some_and(|commands| !target.exists(allows, commands)) {
                    return Err(UNKNOWN);
                }
                Self::Commands(allows, target)
            }
            _ => return Err(SYNTAX),
        })
    }
}

impl Target {
    fn parse(name: &[u8]) -> Result<Self, &'static str> {
        match (name.strip_prefix(b"@"), split(name, b'|')) {
            (Some(category), _) => Categories::find(category).map(Self::Category).ok_or(UNKNOWN),
            (None, None) => Ok(Self::Command(name.into())),
            (None, Some((_, []))) => Err(SYNTAX),
            (None, Some((name, first))) if first.contains(&b'|') => {
                let is_container = Commands::KEY_VALUE.spec_of(name).is_some_and(|spec| spec.is_container());
                Err(if is_container {
                    "Allowing first-arg of a subcommand is not supported"
                } else {
                    UNKNOWN
                })
            }
            (None, Some((name, first))) => Ok(Self::Subcommand(name.into(), first.into())),
        }
    }

    /// Returns whether a `+` rule (`allows`) or a `-` rule may name this target. `+command|arg` accepts any
    /// first argument of a plain command, whereas `-command|arg` requires a real subcommand.
    fn exists(&self, allows: bool, commands: &Commands) -> bool {
        match self {
            Self::Category(_) => true,
            Self::Command(name) => commands.spec_of(name).is_some() || is_of_redis(name),
            Self::Subcommand(name, first) => match commands.spec_of(name) {
                Some(spec) if spec.is_container() => {
                    spec.subcommand(first).is_some() || is_of_redis(&self.text())
                }
                Some(_) => allows,
                None => is_of_redis(name),
            },
        }
    }

    /// Returns whether this target matches `command` when it is called with `argument` as its first argument.
    pub(super) fn covers(&self, command: &CommandInfo, argument: &[u8]) -> bool {
        let is = |name: &[u8]| name.eq_ignore_ascii_case(command.names().0.as_bytes());
        match self {
            Self::Category(category) => command.categories().contain(*category),
            Self::Command(name) => is(name),
            Self::Subcommand(name, first) => is(name) && first.eq_ignore_ascii_case(argument),
        }
    }

    pub(super) fn text(&self) -> Vec<u8> {
        match self {
            Self::Category(category) => {
                ["@"].into_iter().chain(category.names()).flat_map(str::bytes).collect()
            }
            Self::Command(name) => name.clone(),
            Self::Subcommand(name, first) => [&name[..], first].join(&b'|'),
        }
    }
}

/// Splits `text` at the first occurrence of `sign`, or returns `None` if there is none.
fn split(text: &[u8], sign: u8) -> Option<(&[u8], &[u8])> {
    let mut parts = text.splitn(2, |byte| *byte == sign);
    parts.next().zip(parts.next())
}
