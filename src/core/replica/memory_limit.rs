//! `maxmemory` and its policies.

/// The cluster's `maxmemory` and `maxmemory-policy`, and its ceilings for one command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct MemoryLimit {
    /// The limit for [`Usage::bytes`](super::Usage::bytes), or 0 for none.
    pub bytes: u64,
    /// Whether data that expires soonest is removed to make room (`volatile-ttl`).
    pub evicts: bool,
    /// The other policies that evict, which only the key-value store has.
    #[doc(hidden)]
    pub choice: Option<Choice>,
    /// The values of [`Catalog::CEILINGS`](super::Catalog::CEILINGS). 0 is the default.
    #[doc(hidden)]
    pub command_limits: [u64; 4],
}

/// How the leader chooses victims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct Choice {
    /// Whether only keys with a deadline may go.
    #[doc(hidden)]
    pub is_volatile: bool,
    #[doc(hidden)]
    pub rank: Rank,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Rank {
    Lru,
    Lfu,
    Random,
}

const CHOICES: [(&str, Choice); 6] = [
    ("volatile-lru", Choice { is_volatile: true, rank: Rank::Lru }),
    ("volatile-lfu", Choice { is_volatile: true, rank: Rank::Lfu }),
    ("volatile-random", Choice { is_volatile: true, rank: Rank::Random }),
    ("allkeys-lru", Choice { is_volatile: false, rank: Rank::Lru }),
    ("allkeys-lfu", Choice { is_volatile: false, rank: Rank::Lfu }),
    ("allkeys-random", Choice { is_volatile: false, rank: Rank::Random }),
];

impl MemoryLimit {
    /// A limit with these values.
    pub const fn new(bytes: u64, evicts: bool) -> Self {
        Self { bytes, evicts, choice: None, command_limits: [0; 4] }
    }

    /// A limit with the policy of this name. An unknown one evicts nothing.
    #[doc(hidden)]
    pub fn named(bytes: u64, policy: &[u8]) -> Self {
        let choice = CHOICES.iter().find(|(name, _)| name.as_bytes() == policy).map(|(_, it)| *it);
        Self { bytes, evicts: policy == b"volatile-ttl", choice, command_limits: [0; 4] }
    }

    /// The name of the policy in Redis.
    pub const fn policy(&self) -> &'static str {
        match self.choice {
            Some(Choice { is_volatile, rank }) => CHOICES[3 * !is_volatile as usize + rank as usize].0,
            None if self.evicts => "volatile-ttl",
            None => "noeviction",
        }
    }

    /// Whether its policy evicts anything.
    #[inline]
    #[doc(hidden)]
    pub const fn is_cache(&self) -> bool {
        self.evicts || self.choice.is_some()
    }

    /// Whether `used` bytes are worth an entry that only evicts. The last write usually exceeds the limit a little,
    /// and the next one makes up for that.
    #[doc(hidden)]
    pub const fn is_far_below(&self, used: u64) -> bool {
        self.bytes > 0 && used.saturating_sub(self.bytes) > 64 << 10
    }
}
