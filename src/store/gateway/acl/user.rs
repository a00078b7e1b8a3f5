//! An ACL user: applies rules to it, checks commands against its permissions, and converts it back to rules for
//! storage and for ACL LIST.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::DEFAULT;
use super::rule::{Change, Grant, Hash, Rule, RuleError, Target, words};
use crate::command::{Categories, CommandInfo, Flag, KeyAccess, Permissions};
use crate::gateway::process::{SWITCH_MASTER, is_sentinel_channel};
use crate::gateway::table::Commands;
use crate::internal::glob;
use crate::redis::pubsub::{Scope, Topic};
use crate::redis::resp::write;

/// The budget of glob-matching steps for checking one command's keys, which amounts to a few milliseconds. Keys
/// that cannot be matched within the budget are denied.
const MATCHING_STEPS: u64 = 4_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: Vec<u8>,
    /// Distinguishes this user from earlier and later users with the same name (see `Catalog::identity`). It is
    /// 0 for a user from the `aclfile`.
    pub(crate) identity: u64,
    is_on: bool,
    accepts_any: bool,
    passwords: Vec<Hash>,
    root: Selector,
    /// Additional sets of permissions besides `root`. A command is allowed only if a single selector allows
    /// both the command and all of its keys.
    selectors: Vec<Selector>,
}

impl User {
    /// Returns whether this user certainly may do all that `old` may do. Rules are compared as they are written, so a user
    /// whose rules have only been reworded does not count.
    pub(crate) fn covers(&self, old: &Self) -> bool {
        let all = || [&self.root].into_iter().chain(&self.selectors);
        [&old.root].into_iter().chain(&old.selectors).all(|old| all().any(|new| new.covers(old)))
    }
}

impl Selector {
    fn covers(&self, old: &Self) -> bool {
        let added =
            self.commands.strip_prefix(&old.commands[..]).filter(|_| self.all_commands == old.all_commands);
        let has_commands = (self.all_commands && self.commands.is_empty())
            || added.is_some_and(|it| it.iter().all(|it| it.0));
        let has_keys = self.all_keys || (!old.all_keys && old.keys.iter().all(|it| self.keys.contains(it)));
        let has_channels = self.all_channels
            || (!old.all_channels && old.channels.iter().all(|it| self.channels.contains(it)));
        has_commands && has_keys && has_channels
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Selector {
    all_commands: bool,
    /// The `+` (`true`) and `-` (`false`) rules that override `all_commands`. The last rule that matches a
    /// command decides.
    commands: Vec<(bool, Target)>,
    all_keys: bool,
    keys: Vec<(Permissions, Vec<u8>)>,
    all_channels: bool,
    channels: Vec<Vec<u8>>,
}

/// The result of a failed permission check: the command, and the key or channel that the user may not access.
#[derive(Debug)]
pub(crate) struct Denial<'a> {
    pub(crate) command: &'static CommandInfo,
    /// The denied key, key pattern or channel. `None` if the command itself was denied.
    pub(crate) key: Option<&'a Bytes>,
}

impl Denial<'_> {
    /// Returns the error message for the client. The message omits the key, because a script may have
    /// discovered a key name that the user must not see.
    pub(crate) fn text(&self, user: &[u8]) -> String {
        match self.key {
            Some(_) if self.command.channels.is_some() => "No permissions to access a channel".into(),
            Some(_) => "No permissions to access a key".into(),
            None => alloc::format!(
                "User {} has no permissions to run the '{}' command",
                String::from_utf8_lossy(user),
                self.command.name.to_ascii_lowercase()
            ),
        }
    }

    /// Returns the command's own error message if the denied argument is a key pattern, such as the `BY`
    /// pattern of SORT. Otherwise returns `None`.
    pub(crate) fn error_of_pattern(&self, arguments: &[Bytes]) -> Option<&'static str> {
        let (pattern, error) = self.command.key_specs().find_map(|spec| spec.pattern_among(arguments))?;
        // Compare addresses, not contents, because an ordinary key argument may have the same text as the
        // pattern.
        core::ptr::eq(self.key?, pattern).then_some(error)
    }
}

impl User {
    /// A flag that Redis lists for every user. This server always validates payloads, so the flag cannot be
    /// turned off.
    pub(crate) const SANITIZES: &[u8] = b"sanitize-payload";

    /// Creates a disabled user without passwords or permissions.
    pub(crate) fn new(name: &[u8]) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Parses a user from its record in the catalog. An empty record means that the user does not exist, except
    /// for the default user, who then has all permissions.
    ///
    /// If this build cannot parse the rules, the user gets no permissions.
    pub(crate) fn stored(name: &[u8], record: &[u8]) -> Option<Self> {
        let text: &[u8] = match (name, record) {
            (DEFAULT, []) => b"on nopass ~* &* +@all",
            (_, []) => return None,
            (_, text) => text,
        };
        let user = Rule::parse_all(words(text), None).and_then(|rules| Self::new(name).with(&rules));
        Some(user.unwrap_or_else(|_| Self::new(name)))
    }

    /// Applies `rules` in order, and returns the resulting user.
    pub(crate) fn with(mut self, rules: &[Rule]) -> Result<Self, RuleError> {
        for Rule { change, shown } in rules {
            self.apply(change).map_err(|why| RuleError { shown: shown.clone(), why: Some(why) })?;
        }
        Ok(self)
    }

    fn apply(&mut self, change: &Change) -> Result<(), &'static str> {
        match change {
            Change::Nothing => {}
            Change::Enable(is_on) => self.is_on = *is_on,
            Change::ClearPasswords { accepts_any } => {
                (self.accepts_any, self.passwords) = (*accepts_any, Vec::new())
            }
            Change::AddPassword(hash) => {
                self.accepts_any = false;
                add(&mut self.passwords, hash);
            }
            Change::RemovePassword(hash) if self.passwords.contains(hash) => {
                self.passwords.retain(|it| it != hash)
            }
            Change::RemovePassword(_) => {
                return Err("The password you are trying to remove from the user does not exist");
            }
            Change::Grant(grant) => self.root.apply(grant)?,
            Change::AddSelector(grants) => {
                let mut selector = Selector::default();
                grants.iter().try_for_each(|grant| selector.apply(grant))?;
                add(&mut self.selectors, &selector);
            }
            Change::ClearSelectors => self.selectors.clear(),
            Change::Reset => *self = Self::new(&self.name),
        }
        Ok(())
    }

    pub(crate) fn needs_password(&self) -> bool {
        !self.accepts_any
    }

    /// Returns whether the user is enabled and can log in with `password`. `None` stands for a login without a
    /// password.
    pub(crate) fn accepts(&self, password: Option<&Hash>) -> bool {
        self.is_on
            && (self.accepts_any || password.is_some_and(|hash| self.passwords.iter().any(|it| it.is(hash))))
    }

    pub(crate) fn has_all_data(&self) -> bool {
        self.root.all_keys && self.root.all_commands && self.root.commands.is_empty()
    }

    pub(crate) fn has_all_channels(&self) -> bool {
        self.root.all_channels
    }

    /// Returns whether the user's channel permissions allow a subscription to `topic`.
    pub(crate) fn may_subscribe(&self, topic: &Topic) -> bool {
        let mut steps = MATCHING_STEPS;
        self.all_selectors().any(|selector| selector.allows_channel(topic.scope, &topic.name, &mut steps))
    }

    /// Returns whether a subscription to the pattern `*` may deliver messages of `channel` to this user. A user
    /// that is restricted to Sentinel channels may subscribe to `*`, but receives only those channels.
    pub(crate) fn may_overhear(&self, channel: &[u8]) -> bool {
        is_sentinel_channel(channel) || self.all_selectors().any(|selector| selector.all_channels)
    }

    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        let mut steps = MATCHING_STEPS;
        self.all_selectors()
            .any(|selector| selector.allows_key(key, KeyAccess::RO_ACCESS.permissions, &mut steps))
    }

    /// Returns whether the user may run at least one command of the `@admin` category.
    pub(crate) fn is_admin(&self, commands: &Commands) -> bool {
        commands.offered_with_subcommands().filter(|row| row.has(Flag::Admin)).any(|row| {
            let argument = row.names().1.unwrap_or_default().as_bytes();
            self.all_selectors().any(|selector| selector.allows_command(&row, argument))
        })
    }

    /// Returns whether the user was explicitly granted the admin command `command`, through `@admin`,
    /// `@dangerous`, `@all` or the subcommand's full name. Permission that comes only from a broader rule such
    /// as `+@write` or `+session` does not count.
    pub(crate) fn administers(&self, command: &CommandInfo) -> bool {
        let argument = command.names().1.unwrap_or_default().as_bytes();
        let is_deliberate = |target: &Target| match target {
            Target::Category(category) => [Categories::ADMIN, Categories::DANGEROUS].contains(category),
            Target::Command(_) => false,
            Target::Subcommand(..) => true,
        };
        self.all_selectors().filter(|selector| selector.allows_command(command, argument)).any(|selector| {
            let mut rules = selector.commands.iter().filter(|(_, target)| is_deliberate(target));
            let last = rules.rfind(|(_, target)| target.covers(command, argument));
            last.map_or(selector.all_commands, |(allows, _)| *allows)
        })
    }

    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        core::iter::once(&self.root).chain(&self.selectors)
    }

    /// Checks that the user may run a command, including all of its keys or channels.
    ///
    /// If several selectors deny the command, the error comes from the selector that accepted the most keys
    /// before it failed, as in Redis.
    pub(crate) fn authorize<'a>(
        &self,
        command: &'static CommandInfo,
        arguments: &'a [Bytes],
    ) -> Result<(), Denial<'a>> {
        if command.has(Flag::NoAuth) {
            return Ok(());
        }
        let argument = arguments.get(1).map_or(&[][..], |first| first);
        let (mut furthest, mut steps) = (None, MATCHING_STEPS);
        for selector in self.all_selectors().filter(|selector| selector.allows_command(command, argument)) {
            let refused = match command.channels {
                Some((scope, count)) => {
                    let mut channels = arguments.iter().skip(1).take(count).enumerate();
                    channels.find(|(_, name)| !selector.allows_channel(scope, name, &mut steps))
                }
                None => command
                    .keys_in(arguments)
                    .filter(|(_, access)| *access != KeyAccess::NOT_KEY)
                    .enumerate()
                    .find(|(_, (key, access))| !selector.allows_key(key, access.permissions, &mut steps))
                    .map(|(nth, (key, _))| (nth, key))
                    .or_else(|| Some((usize::MAX, selector.refused_pattern(command, arguments)?))),
            };
            match refused {
                None => return Ok(()),
                refused => furthest = furthest.max(refused),
            }
        }
        Err(Denial { command, key: furthest.map(|(_, key)| key) })
    }

    fn flags(&self) -> impl Iterator<Item = &'static [u8]> {
        let state = if self.is_on { "on" } else { "off" };
        [state].into_iter().chain(self.accepts_any.then_some("nopass")).map(str::as_bytes)
    }

    /// Returns the ACL rules that recreate this user when they are applied to a new user. ACL LIST shows this
    /// text, and the catalog stores it.
    pub(crate) fn rules(&self) -> Vec<u8> {
        let passwords = self.passwords.iter().map(|hash| [b"#", hash.hex().as_bytes()].concat());
        joined(self.flags().map(Vec::from).chain(passwords).chain([self.grants()]))
    }

    /// Returns the user's rules for commands, keys and channels, without the flags and passwords.
    pub(crate) fn grants(&self) -> Vec<u8> {
        let selectors = self.selectors.iter().map(|selector| [b"(", &selector.rules()[..], b")"].concat());
        joined([self.root.rules()].into_iter().chain(selectors))
    }

    /// Appends the reply to ACL GETUSER.
    pub(crate) fn describe(&self, out: &mut Vec<u8>) {
        write::map(out, 6);
        write::bulk(out, b"flags");
        write::set(out, self.flags().count() + 1);
        self.flags().chain([Self::SANITIZES]).for_each(|flag| write::bulk(out, flag));
        write::bulk(out, b"passwords");
        write::array(out, self.passwords.len());
        self.passwords.iter().for_each(|hash| write::bulk(out, hash.hex().as_bytes()));
        self.root.describe(out);
        write::bulk(out, b"selectors");
        write::array(out, self.selectors.len());
        for selector in &self.selectors {
            write::map(out, 3);
            selector.describe(out);
        }
    }
}

impl Selector {
    fn apply(&mut self, grant: &Grant) -> Result<(), &'static str> {
        match grant {
            Grant::AllCommands(all) => (self.all_commands, self.commands) = (*all, Vec::new()),
            Grant::AllKeys(all) => (self.all_keys, self.keys) = (*all, Vec::new()),
            Grant::AllChannels(all) => (self.all_channels, self.channels) = (*all, Vec::new()),
            Grant::Commands(allows, target) => {
                self.commands.retain(|(_, earlier)| match (earlier, target) {
                    (Target::Subcommand(of, _), Target::Command(name)) => of != name,
                    _ => earlier != target,
                });
                self.commands.push((*allows, target.clone()));
            }
            Grant::Keys(..) if self.all_keys => {
                return Err(
                    "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have \
                     any effect. Try 'resetkeys' to start with an empty list of patterns",
                );
            }
            Grant::Keys(permissions, pattern) => {
                match self.keys.iter_mut().find(|(_, known)| known == pattern) {
                    Some((had, _)) => {
                        *had = Permissions {
                            read: had.read || permissions.read,
                            write: had.write || permissions.write,
                        }
                    }
                    None => self.keys.push((*permissions, pattern.clone())),
                }
            }
            Grant::Channels(_) if self.all_channels => {
                return Err(
                    "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not \
                     have any effect. Try 'resetchannels' to start with an empty list of channels",
                );
            }
            Grant::Channels(pattern) => add(&mut self.channels, pattern),
        }
        Ok(())
    }

    fn allows_command(&self, command: &CommandInfo, argument: &[u8]) -> bool {
        let last = self.commands.iter().rfind(|(_, target)| target.covers(command, argument));
        last.map_or(self.all_commands, |(allows, _)| *allows)
    }

    fn allows_key(&self, key: &[u8], needed: Permissions, steps: &mut u64) -> bool {
        let grants = |(permissions, pattern): &(Permissions, Vec<u8>)| {
            permissions.cover(needed) && glob::matches(pattern, key, steps) == Some(true)
        };
        self.all_keys || self.keys.iter().any(grants)
    }

    /// Returns the key pattern in `arguments` (such as the `BY` pattern of SORT) if this selector denies it. A
    /// pattern can reach any key, so as in Redis it requires access to all keys (`*`).
    fn refused_pattern<'a>(&self, command: &CommandInfo, arguments: &'a [Bytes]) -> Option<&'a Bytes> {
        command.key_specs().find_map(|spec| {
            let (pattern, _) = spec.pattern_among(arguments)?;
            let grants = |(permissions, keys): &(Permissions, Vec<u8>)| {
                permissions.cover(spec.access.permissions) && keys == b"*"
            };
            (!self.all_keys && !self.keys.iter().any(grants)).then_some(pattern)
        })
    }

    /// Returns whether this selector allows the channel or pattern `name`. As in Redis, a pattern for
    /// PSUBSCRIBE must be literally equal to one of the user's patterns.
    fn allows_channel(&self, scope: Scope, name: &[u8], steps: &mut u64) -> bool {
        let grants = |pattern: &Vec<u8>| {
            if scope == Scope::Pattern {
                pattern == name
            } else {
                glob::matches(pattern, name, steps) == Some(true)
            }
        };
        // Permission for `+switch-master` extends to all Sentinel channels and to the pattern `*`, because
        // client libraries subscribe to more than the one channel that they need.
        let is_of_sentinel = match scope {
            Scope::Channel => is_sentinel_channel(name),
            Scope::Pattern => name == b"*",
            Scope::Shard => false,
        };
        self.all_channels
            || self.channels.iter().any(grants)
            || (is_of_sentinel && self.channels.iter().any(|it| it == SWITCH_MASTER))
    }

    /// Returns this selector's rules as three strings: for commands, for keys and for channels.
    fn parts(&self) -> [Vec<u8>; 3] {
        let rule = |start: &str, rest: &[u8]| [start.as_bytes(), rest].concat();
        let sign = |allows| if allows { "+" } else { "-" };
        let commands = self.commands.iter().map(|(allows, target)| rule(sign(*allows), &target.text()));
        let keys =
            self.keys.iter().map(|(permissions, pattern)| match (permissions.read, permissions.write) {
                // Write `%RW~*`, because `~*` would be parsed back as `allkeys`, after which further patterns
                // are an error.
                (true, true) if pattern == b"*" => rule("%RW~", pattern),
                (true, true) => rule("~", pattern),
                (true, false) => rule("%R~", pattern),
                (false, _) => rule("%W~", pattern),
            });
        let channels = self.channels.iter().map(|pattern| rule("&", pattern));
        [
            joined([rule(sign(self.all_commands), b"@all")].into_iter().chain(commands)),
            if self.all_keys { b"~*".into() } else { joined(keys) },
            if self.all_channels { b"&*".into() } else { joined(channels) },
        ]
    }

    fn rules(&self) -> Vec<u8> {
        let [commands, keys, channels] = self.parts();
        let reset = if self.all_channels { "" } else { "resetchannels" };
        joined([keys, reset.into(), channels, commands].into_iter())
    }

    fn describe(&self, out: &mut Vec<u8>) {
        for (name, rules) in ["commands", "keys", "channels"].into_iter().zip(self.parts()) {
            write::bulk(out, name.as_bytes());
            write::bulk(out, &rules);
        }
    }
}

fn add<T: PartialEq + Clone>(set: &mut Vec<T>, new: &T) {
    if !set.contains(new) {
        set.push(new.clone());
    }
}

fn joined(argv: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    argv.filter(|arg| !arg.is_empty()).collect::<Vec<_>>().join(&b' ')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn random_acl_users_round_trip_through_their_stored_rules() {
        let chunks: Vec<_> =
            "on,nopass,>p,~,%R~,%W~,&,*,*,a,(,),+get,-@slow,+@all,|,+config|get, ,\n".split(',').collect();
        let (mut rng, mut applied) = (Rng::new(1), 0);
        for _ in 0..300 {
            let mut user = User::new(b"u");
            for _ in 0..100 {
                let len = 1 + rng.below(5);
                let arg: Vec<u8> =
                    (0..len).flat_map(|_| chunks[rng.below(chunks.len() as u64) as usize].bytes()).collect();
                let rules = Rule::parse_all([&arg[..]].into_iter(), Some(&Commands::KEY_VALUE));
                let Ok(changed) = rules.and_then(|rules| user.clone().with(&rules)) else { continue };
                (user, applied) = (changed, applied + 1);
                assert_eq!(User::stored(b"u", &user.rules()).as_ref(), Some(&user));
            }
        }
        assert!(applied > 5_000, "{applied}");
    }

    #[test]
    fn stored_acl_user_loses_all_access_only_if_its_rules_are_unparsable() {
        assert!(User::stored(b"u", b"on nopass +@all -newer").unwrap().accepts(None));
        assert_eq!(User::stored(DEFAULT, b"on nopass +@all ?newer"), Some(User::new(DEFAULT)));
    }
}
