//! The node-local settings that affect what clients see. Most are Redis settings, with the same names and error
//! messages.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use crate::gateway::settings::parse_size;
use crate::time::{Micros, Millis};

/// Settings for [`Process::set_options`](super::Process::set_options). The manual's page on settings describes each.
///
/// ```
/// let mut options = quorate_store::gateway::Options::default();
/// options.set("redis-mode", "standalone").unwrap();
/// assert_eq!(options.get("acllog-max-len").unwrap(), "128");
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    pub(in crate::gateway) is_standalone: bool,
    pub(in crate::gateway) sharded: Sharded,
    pub(in crate::gateway) opens_channels: bool,
    pub(in crate::gateway) acllog_max_len: usize,
    pub(in crate::gateway) busy_after: Millis,
    pub(in crate::gateway) tracks_latency: bool,
    pub(in crate::gateway) percentiles: Vec<f64>,
    pub(in crate::gateway) min_replicas: usize,
    pub(in crate::gateway) max_lag_seconds: u64,
    pub(in crate::gateway) max_request: usize,
    /// The output buffer limits for each class of client, in the order of [`CLASSES`].
    pub(in crate::gateway) output_limits: [OutputLimit; 3],
}

/// The `sharded` setting, which determines when a cluster without a shard table refuses commands with keys
/// because it is meant to be a group of a sharded cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway) enum Sharded {
    /// Refuse keys once another group has contacted this node.
    Auto,
    /// Always refuse keys until the cluster has a shard table.
    Yes,
    /// Refuse keys as with `Auto`, and also if the store has had no keys. A cluster with data keeps serving
    /// until it becomes the first group.
    First,
    /// Never refuse keys for lack of a shard table.
    No,
}

const SHARDED: [(&str, Sharded); 4] =
    [("auto", Sharded::Auto), ("yes", Sharded::Yes), ("first", Sharded::First), ("no", Sharded::No)];

const CLASSES: [&str; 3] = ["normal", "slave", "pubsub"];

/// The `client-output-buffer-limit` of a class of clients. A client is closed if its buffered output exceeds
/// `hard` bytes, or exceeds `soft` bytes for `seconds` seconds. A size of 0 disables that limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::gateway) struct OutputLimit {
    hard: usize,
    soft: usize,
    seconds: usize,
}

impl OutputLimit {
    /// Returns the smaller of the enabled limits, in bytes. Output up to this size needs no check.
    pub(in crate::gateway) fn least(self) -> usize {
        [self.hard, self.soft].into_iter().filter(|it| *it > 0).min().unwrap_or(usize::MAX)
    }

    /// Returns whether a client with `waiting` bytes of buffered output may stay connected, and updates
    /// `slow_since`.
    ///
    /// The last `added` bytes do not count towards the soft limit, because the client has had no chance to read
    /// them.
    #[inline]
    pub(in crate::gateway) fn allows(
        self,
        waiting: usize,
        added: usize,
        slow_since: &mut Option<Micros>,
        now: Micros,
    ) -> bool {
        *slow_since =
            (1..waiting.saturating_sub(added)).contains(&self.soft).then(|| slow_since.unwrap_or(now));
        !(1..waiting).contains(&self.hard) && slow_since.is_none_or(|since| now < self.due(since))
    }

    pub(in crate::gateway) fn due(self, slow_since: Micros) -> Micros {
        slow_since.saturating_add((self.seconds as u64).saturating_mul(1_000_000))
    }
}

impl Default for Options {
    fn default() -> Self {
        let limit = |hard: usize| OutputLimit { hard, soft: hard / 4, seconds: 60 };
        Self {
            is_standalone: false,
            sharded: Sharded::Auto,
            opens_channels: false,
            acllog_max_len: 128,
            busy_after: 0,
            tracks_latency: true,
            percentiles: vec![50.0, 99.0, 99.9],
            min_replicas: 0,
            max_lag_seconds: 10,
            max_request: 1 << 30,
            output_limits: [OutputLimit::default(), limit(256 << 20), limit(32 << 20)],
        }
    }
}

/// The textual values of the boolean settings. Each pair lists the value for `false`, then the value for
/// `true`.
const MODES: [&str; 2] = ["cluster", "standalone"];
const CHANNELS: [&str; 2] = ["resetchannels", "allchannels"];
const SWITCH: [&str; 2] = ["no", "yes"];

impl Options {
    /// Lowers `client-query-buffer-limit` to at most `bytes`, unless the setting was changed from its default.
    #[must_use]
    pub fn within(mut self, bytes: usize) -> Self {
        if self.max_request == Self::default().max_request {
            self.max_request = self.max_request.min(bytes);
        }
        self
    }

    /// Returns whether `redis-mode` is `standalone`.
    pub fn is_standalone(&self) -> bool {
        self.is_standalone
    }

    pub(in crate::gateway) fn mode(&self) -> &'static str {
        MODES[usize::from(self.is_standalone)]
    }

    /// Returns the value of a setting as CONFIG GET shows it, or `None` if there is no such setting.
    pub fn get(&self, name: &str) -> Option<String> {
        let limit =
            |(class, it): (&str, OutputLimit)| format!("{class} {} {} {}", it.hard, it.soft, it.seconds);
        Some(match name {
            "redis-mode" => self.mode().into(),
            "sharded" => SHARDED[self.sharded as usize].0.into(),
            "acl-pubsub-default" => CHANNELS[usize::from(self.opens_channels)].into(),
            "acllog-max-len" => self.acllog_max_len.to_string(),
            "busy-reply-threshold" => self.busy_after.to_string(),
            "latency-tracking" => SWITCH[usize::from(self.tracks_latency)].into(),
            "latency-tracking-info-percentiles" => {
                self.percentiles.iter().map(f64::to_string).collect::<Vec<_>>().join(" ")
            }
            "min-replicas-to-write" => self.min_replicas.to_string(),
            "min-replicas-max-lag" => self.max_lag_seconds.to_string(),
            "client-query-buffer-limit" => self.max_request.to_string(),
            "client-output-buffer-limit" => {
                CLASSES.into_iter().zip(self.output_limits).map(limit).collect::<Vec<_>>().join(" ")
            }
            _ => return None,
        })
    }

    /// Changes the setting `name` to `value`.
    ///
    /// # Errors
    ///
    /// Returns a message if the name is unknown or the value is invalid. The options are unchanged in that
    /// case.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let value = value.trim().to_ascii_lowercase();
        let choice = |[no, yes]: [&str; 2]| {
            (value == no || value == yes)
                .then_some(value == yes)
                .ok_or_else(|| format!("argument must be {yes} or {no}"))
        };
        let number = |most: u64| {
            value
                .parse()
                .ok()
                .filter(|it| *it <= most)
                .ok_or_else(|| format!("argument must be between 0 and {most} inclusive"))
        };
        match name {
            "redis-mode" => self.is_standalone = choice(MODES)?,
            "sharded" => {
                let known = SHARDED.into_iter().find(|(arg, _)| *arg == value);
                self.sharded = known.ok_or("argument must be auto, yes, first or no")?.1;
            }
            "acl-pubsub-default" => self.opens_channels = choice(CHANNELS)?,
            "acllog-max-len" => self.acllog_max_len = number(100_000)? as usize,
            "busy-reply-threshold" => self.busy_after = number(i64::MAX as u64)?,
            "latency-tracking" => self.tracks_latency = choice(SWITCH)?,
            "latency-tracking-info-percentiles" => {
                let each = value
                    .split_whitespace()
                    .map(|it| it.parse().ok().filter(|it| (0.0..=100.0).contains(it)));
                self.percentiles = each
                    .collect::<Option<Vec<_>>>()
                    .filter(|all| all.len() <= 32)
                    .ok_or("arguments must be at most 32 numbers from 0 to 100")?;
            }
            "min-replicas-to-write" => self.min_replicas = number(i32::MAX as u64)? as usize,
            "min-replicas-max-lag" => self.max_lag_seconds = number(i32::MAX as u64)?,
            "client-query-buffer-limit" => {
                self.max_request = size(&value)
                    .filter(|it| *it >= 1 << 20)
                    .ok_or("argument must be a memory value of at least 1mb")?
            }
            "client-output-buffer-limit" => self.output_limits = with_limits(self.output_limits, &value)?,
            _ => return Err(format!("there is no setting '{name}'")),
        }
        Ok(())
    }
}

fn size(text: &str) -> Option<usize> {
    parse_size(text).map(|it| it.try_into().unwrap_or(usize::MAX))
}

/// Parses a `client-output-buffer-limit` value of the form `class hard soft seconds …`, and returns `all` with
/// those classes updated.
fn with_limits(mut all: [OutputLimit; 3], text: &str) -> Result<[OutputLimit; 3], &'static str> {
    let argv: Vec<_> = text.split_whitespace().collect();
    let (groups, []) = argv.as_chunks() else {
        return Err("Wrong number of arguments in buffer limit configuration.");
    };
    for &[class, hard, soft, seconds] in groups {
        let at = CLASSES
            .iter()
            .position(|it| *it == if class == "replica" { "slave" } else { class })
            .ok_or("Invalid client class specified in buffer limit configuration.")?;
        let limit =
            || Some(OutputLimit { hard: size(hard)?, soft: size(soft)?, seconds: seconds.parse().ok()? });
        all[at] =
            limit().ok_or("Error in hard, soft or soft_seconds setting in buffer limit configuration.")?;
    }
    Ok(all)
}
