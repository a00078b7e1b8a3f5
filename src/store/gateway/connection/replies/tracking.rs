//! The connection's part of client-side caching (CLIENT TRACKING). The node detects changed keys, as described
//! in `node/tracking.rs`, and this file sends the invalidations to the client.
//!
//! An invalidation is sent immediately, even if replies are pending. It can therefore overtake a reply that
//! contains the key's old value, which the client would then cache forever:
//!
//! 1. The client sends `GET k`, and the node reads the old value.
//! 2. Another client changes `k`, and the invalidation is sent.
//! 3. The reply with the old value is sent.
//!
//! To prevent this, the connection remembers the keys of its pending reads, and repeats the invalidation after
//! the reply.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::notice::Content;
use super::queue::Stamp;
use crate::command::{Flag, Group};
use crate::gateway::connection::{Action, Connection, Step};
use crate::gateway::reply::{Protocol, Reply, number};
use crate::gateway::table::CommandSpec;
use crate::redis::pubsub::Interest;
use crate::redis::resp::write;

/// The approximate memory overhead of a tracked key or prefix, in bytes, not counting its own length.
const PER_KEY: usize = 128;

/// The options of CLIENT TRACKING ON.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    /// The key prefixes of BCAST mode, which always has at least one prefix. Empty in the default mode.
    pub(crate) prefixes: Vec<Bytes>,
    /// `Some(true)` for OPTIN, `Some(false)` for OPTOUT, and `None` if all reads are tracked.
    pub(crate) opts_in: Option<bool>,
    pub(crate) skips_own: bool,
    /// The id of the connection that receives the invalidations (REDIRECT). `is_broken` is set once that
    /// connection is gone.
    pub(crate) redirect: Option<u64>,
    pub(crate) is_broken: bool,
    /// Set by CLIENT CACHING: the next command or transaction is an exception to the OPTIN or OPTOUT default.
    pub(crate) makes_exception: bool,
}

/// The keys of the tracked reads whose replies have not been written yet. Tracked reads are numbered
/// consecutively, starting at 1.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Reads {
    /// The keys read by the commands queued since MULTI. They become one tracked read at EXEC.
    queued: Vec<Bytes>,
    /// The keys of each pending read, oldest first. A script also has its request number, so that its keys can
    /// be corrected from its report.
    pending: VecDeque<(Vec<Bytes>, Option<u64>)>,
    answered: u64,
    /// For each key, the number of its latest pending read, and the number of the latest read that an
    /// invalidation of the key has overtaken.
    keys: BTreeMap<Bytes, (u64, u64)>,
    /// The number of the latest read that an invalidation of all keys has overtaken.
    overtaken: u64,
    bytes: usize,
}

impl Reads {
    fn last(&self) -> u64 {
        self.answered + self.pending.len() as u64
    }
}

fn counted(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| key.len() + PER_KEY).sum()
}

impl Connection {
    pub(in crate::gateway::connection) fn tracking_memory(&self) -> usize {
        self.tracking
            .as_ref()
            .map_or(0, |it| counted(&it.prefixes) + self.reads.as_ref().map_or(0, |it| it.bytes))
    }

    /// Turns CLIENT TRACKING on with the given options, or off for `None`, and informs the node.
    pub(in crate::gateway) fn track(&mut self, tracking: Option<Box<Tracking>>, step: &mut Step<'_>) {
        let interest = match &tracking {
            Some(it) => Interest::Track { prefixes: it.prefixes.clone(), skips_own: it.skips_own },
            None if self.tracking.is_none() => return,
            None => Interest::Untrack,
        };
        step.out.push(Action::Observe(interest));
        self.tracking = tracking;
    }

    /// Registers the keys that the current command reads, so that the client is told when they change. This
    /// happens before the read is sent, so that no change is missed.
    ///
    /// If the command `is_queued` in a transaction, its keys are collected and registered at EXEC. For a
    /// script, all declared keys are registered.
    pub(in crate::gateway::connection) fn track_reads(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        is_queued: bool,
        step: &mut Step<'_>,
    ) {
        let Some(tracking) = &mut self.tracking else { return };
        let reads = self.reads.get_or_insert_default();
        let is_tracked = tracking.opts_in.is_none_or(|opts_in| opts_in == tracking.makes_exception);
        let is_script = is_tracked && spec.group == Group::Scripting;
        if is_script || is_tracked && spec.has(Flag::Readonly) {
            let keys: Vec<_> = spec.keys_in(arguments).map(|(key, _)| Bytes::copy_from_slice(key)).collect();
            reads.bytes += counted(&keys);
            reads.queued.extend(keys);
        }
        if is_queued || matches!(spec.names().0, "multi" | "client") {
            return;
        }
        tracking.makes_exception = false;
        if is_script || !reads.queued.is_empty() {
            let (keys, read) = (mem::take(&mut reads.queued), reads.last() + 1);
            keys.iter().for_each(|key| reads.keys.entry(key.clone()).or_default().0 = read);
            if tracking.prefixes.is_empty() {
                step.out.push(Action::Observe(Interest::Read(keys.clone())));
            }
            reads
                .pending
                .push_back((keys, (is_script && tracking.prefixes.is_empty()).then(|| self.queue.next())));
            self.current.marks |= Stamp::TRACKED;
        }
    }

    /// Corrects the tracked keys of the script in request `number`, using the `calls` that it has reported.
    ///
    /// Declared keys that the script did not read are unregistered, unless the report is incomplete. Keys that
    /// it read without declaring them are invalidated right after the reply.
    pub(in crate::gateway::connection) fn track_calls(
        &mut self,
        number: u64,
        calls: &[Vec<Bytes>],
        step: &mut Step<'_>,
    ) {
        let Some(reads) = &mut self.reads else { return };
        let mut pending = (reads.answered + 1..).zip(&mut reads.pending);
        let Some((read, (keys, _))) = pending.find(|(_, it)| it.1 == Some(number)) else { return };
        let mut used = BTreeSet::new();
        for argv in calls.iter().filter_map(|call| call.get(1..)) {
            let spec = self.commands.resolve(argv).filter(|spec| spec.has(Flag::Readonly));
            used.extend(spec.iter().flat_map(|spec| spec.keys_in(argv)).map(|(key, _)| key));
        }
        if !calls.iter().any(Vec::is_empty) {
            let is_unread =
                |key: &&Bytes| !used.contains(key) && reads.keys.get(*key).is_some_and(|it| it.0 == read);
            step.out
                .push(Action::Observe(Interest::Unread(keys.iter().filter(is_unread).cloned().collect())));
        }
        // Keys that the script read without declaring them were not registered before the read, so a change may
        // have been missed. Mark them as overtaken, so that the client does not keep the reply cached.
        keys.iter().for_each(|key| _ = used.remove(key));
        for key in used.into_iter().map(|key| Bytes::copy_from_slice(key)) {
            let (last, overtaken) = reads.keys.entry(key.clone()).or_default();
            (*last, *overtaken) = (read.max(*last), read.max(*overtaken));
            reads.bytes += key.len() + PER_KEY;
            keys.push(key);
        }
    }

    /// Sends an invalidation for `keys`, or for all keys if `None`. Pending reads of these keys are marked as
    /// overtaken, so that the invalidation is repeated after their replies.
    pub(in crate::gateway::connection) fn invalidate(
        &mut self,
        mut keys: Option<Vec<Bytes>>,
        step: &mut Step<'_>,
    ) {
        // In BCAST mode, leave out keys that the user may not read, so that a prefix does not reveal their
        // names.
        if let Some(keys) =
            keys.as_mut().filter(|_| self.tracking.as_ref().is_some_and(|it| !it.prefixes.is_empty()))
        {
            keys.retain(|key| {
                self.login.is_unrestricted || self.login.user().is_some_and(|user| user.may_read(key))
            });
            if keys.is_empty() {
                return;
            }
        }
        if let Some(reads) = self.reads.as_mut().filter(|_| !planted!("invalidation-overtakes-its-reply")) {
            reads.overtaken = if keys.is_none() { reads.last() } else { reads.overtaken };
            for key in keys.iter().flatten() {
                reads.keys.get_mut(key).into_iter().for_each(|(last, overtaken)| *overtaken = *last);
            }
        }
        self.send_invalidation(keys, step);
    }

    /// Finishes the oldest tracked read after its reply was added to the output. Repeats the invalidation of
    /// each key that changed while the read was pending.
    pub(in crate::gateway::connection) fn end_tracked_read(&mut self, step: &mut Step<'_>) {
        let Some(reads) = &mut self.reads else { return };
        let (mut keys, _) = reads.pending.pop_front().unwrap_or_default();
        reads.answered += 1;
        reads.bytes -= counted(&keys);
        keys.retain(|key| {
            let Some(&(last, overtaken)) = reads.keys.get(key) else { return false };
            if last == reads.answered {
                reads.keys.remove(key);
            }
            overtaken.max(reads.overtaken) >= reads.answered
        });
        keys.into_iter().for_each(|key| self.send_invalidation(Some(vec![key]), step));
    }

    fn send_invalidation(&mut self, keys: Option<Vec<Bytes>>, step: &mut Step<'_>) {
        match self.tracking.as_ref().map(|tracking| tracking.redirect) {
            Some(Some(to)) => Content::Invalidation(keys).tell(to, step),
            Some(None) if self.protocol == Protocol::Resp3 => self.push_invalidation(keys, step),
            Some(None) | None => {}
        }
    }

    /// Writes an invalidation message to this connection's client. A RESP2 client gets it only as a subscriber,
    /// because it could not otherwise tell the message from a reply.
    pub(in crate::gateway::connection) fn push_invalidation(
        &mut self,
        keys: Option<Vec<Bytes>>,
        step: &mut Step<'_>,
    ) {
        let mut out = match self.protocol {
            Protocol::Resp3 => b">2\r\n$10\r\ninvalidate\r\n".to_vec(),
            Protocol::Resp2 if self.subscriptions() == [0; 3] => return,
            Protocol::Resp2 => b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n".to_vec(),
        };
        keys.map_or_else(|| Reply::of(write::null), Reply::list).render(self.protocol, &mut out);
        self.push(out.into(), step);
    }

    /// Handles a failed delivery to the connection `gone`. If that was the REDIRECT target for invalidations,
    /// marks the redirect as broken and notifies a RESP3 client.
    pub(in crate::gateway::connection) fn check_redirect(&mut self, gone: u64, step: &mut Step<'_>) {
        let Some(tracking) = self.tracking.as_mut().filter(|it| it.redirect == Some(gone)) else { return };
        tracking.is_broken = true;
        if self.protocol == Protocol::Resp3 {
            let mut out = b">2\r\n$21\r\ntracking-redir-broken\r\n".to_vec();
            number(&mut out, gone);
            self.push(out.into(), step);
        }
    }
}
