//! The `maxmemory` limit and its eviction policies, in the form in which the replica passes them from the
//! catalog to the state machine.

/// The cluster's `maxmemory` and `maxmemory-policy` settings, and the limits on a single command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct MemoryLimit {
    /// The limit for [`Usage::bytes`](crate::replica::redis::Usage::bytes). 0 means no limit.
    pub bytes: u64,
    /// Whether the policy is `volatile-ttl`, which frees memory by evicting the keys that expire soonest.
    pub evicts: bool,
    /// The LRU, LFU or random eviction policy, if one is selected. Only the key-value store implements these
    /// policies.
    pub choice: Option<Choice>,
    /// The limits on a single command, in the order of `Catalog::COMMAND_LIMITS`. A value of 0 selects the
    /// default.
    pub command_limits: [u64; 4],
}

/// An eviction policy under which the leader chooses the keys to evict: which keys are eligible, and how they
/// are ranked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// Whether only keys with a TTL may be evicted.
    pub is_volatile: bool,
    /// Which of those keys go first.
    pub rank: Rank,
}

/// The order in which keys are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rank {
    /// The least recently used key goes first.
    Lru,
    /// The least frequently used key goes first.
    Lfu,
    /// Any key goes first.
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
    /// Creates a limit of `bytes`, with the policy `volatile-ttl` if `evicts` is true and `noeviction`
    /// otherwise.
    pub const fn new(bytes: u64, evicts: bool) -> Self {
        Self { bytes, evicts, choice: None, command_limits: [0; 4] }
    }

    /// Creates a limit of `bytes` with the policy that Redis calls `policy`. An unknown name is treated as
    /// `noeviction`.
    pub fn named(bytes: u64, policy: &[u8]) -> Self {
        let choice = CHOICES.iter().find(|(name, _)| name.as_bytes() == policy).map(|(_, it)| *it);
        Self { bytes, evicts: policy == b"volatile-ttl", choice, command_limits: [0; 4] }
    }

    /// Returns the Redis name of the eviction policy, such as `allkeys-lru`.
    pub const fn policy(&self) -> &'static str {
        match self.choice {
            Some(Choice { is_volatile, rank }) => CHOICES[3 * !is_volatile as usize + rank as usize].0,
            None if self.evicts => "volatile-ttl",
            None => "noeviction",
        }
    }

    /// Returns whether the policy evicts keys, which is true of every policy except `noeviction`.
    #[inline]
    pub const fn is_cache(&self) -> bool {
        self.evicts || self.choice.is_some()
    }

    /// Returns whether `used` exceeds the limit by more than 64 KiB, which justifies a log entry that only
    /// evicts keys.
    ///
    /// A smaller excess is normal: the last write usually overshoots the limit a little, and the next write
    /// evicts to make up for it.
    pub const fn is_far_below(&self, used: u64) -> bool {
        self.bytes > 0 && used.saturating_sub(self.bytes) > 64 << 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_policy_keeps_its_name_and_all_but_noeviction_make_a_cache() {
        for name in CHOICES.map(|(name, _)| name).into_iter().chain(["volatile-ttl", "noeviction"]) {
            let limit = MemoryLimit::named(1, name.as_bytes());
            assert_eq!((limit.policy(), limit.is_cache()), (name, name != "noeviction"));
        }
        assert_eq!(MemoryLimit::named(1, b"of a later build"), MemoryLimit::new(1, false));
    }

    #[test]
    fn data_is_far_above_a_limit_only_beyond_64_kib() {
        for (bytes, used, expected) in [(1, 65_537, false), (1, 65_538, true), (0, u64::MAX, false)] {
            assert_eq!(MemoryLimit::new(bytes, true).is_far_below(used), expected);
        }
    }
}
