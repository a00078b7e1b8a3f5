//! Simulated clients that make payments with `ONCE`, following the manual's retry rules. They discard many
//! replies and retry, to check that each payment runs exactly once.

use super::super::Run;
use super::other_group::OtherGroup;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::sim::{Checked, ClerkId};

/// The error codes after which the manual tells a client to retry with the same sequence number.
const ASK_AGAIN: [&[u8]; 6] =
    [b"UNDETERMINED", b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING", b"MOVED", b"MISCONF"];

/// A session id that belongs to the other group. The simulated cluster answers it with `MOVED`.
const FOREIGN_SESSION: i64 = 1 << 45 | 1;

pub(super) struct Payer {
    account: &'static str,
    session: i64,
    /// `number` is the sequence number of the latest payment. `paid` is the number of payments that have
    /// succeeded.
    number: u64,
    paid: i64,
    open: Option<Payment>,
    attempt: Option<ClerkId>,
    is_retired: bool,
}

struct Payment {
    is_transaction: bool,
    /// A final reply that the payer received but treats as lost. The retry must get the same reply.
    lost: Option<Value>,
}

/// Opens a session for each of three payers. The accounts of the first two are in the hash slot that is
/// migrated.
pub(super) fn start(run: &mut Run) -> Checked<Vec<Payer>> {
    let payer = |account| {
        let session = run.count("SESSION OPEN")?;
        Ok(Payer { account, session, number: 0, paid: 0, open: None, attempt: None, is_retired: false })
    };
    ["{c}one", "{c}two", "{f}three"].into_iter().map(payer).collect()
}

impl Payer {
    pub(super) fn slot(&self) -> u16 {
        crate::kv::slot_of(self.account.as_bytes())
    }

    pub(super) fn retire(&mut self) {
        self.is_retired = true;
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_none()
    }

    pub(super) fn act(&mut self, run: &mut Run, target: NodeId) -> Checked<()> {
        if let Some(socket) = self.attempt.take_if(|socket| run.is_settled_with(*socket)) {
            self.take_reply(run, socket)?;
            run.hang_up(socket);
        }
        if self.attempt.is_some() || (self.is_retired && self.is_done()) || !run.rng.chance(1, 8) {
            return Ok(());
        }
        let payment = self.open.get_or_insert_with(|| {
            self.number += 1;
            Payment { is_transaction: run.rng.chance(1, 2), lost: None }
        });
        let node = if run.rng.chance(1, 2) { target } else { run.any(&run.members()) };
        let session = if run.rng.chance(1, 16) { FOREIGN_SESSION } else { self.session };
        let (once, pay) = (format!("ONCE {session} {0} {0}", self.number), format!("INCR {}", self.account));
        let socket = run.dial(node, None);
        match payment.is_transaction {
            true => run.say(socket, &["MULTI", "ECHO paid", &pay, &format!("{once} EXEC")]),
            false => run.say(socket, &[format!("{once} {pay}")]),
        }
        // Send an unrelated command, as the next user of a pooled connection would. It must not end up queued
        // in the transaction.
        run.say(socket, &["ECHO next"]);
        self.attempt = Some(socket);
        Ok(())
    }

    fn take_reply(&mut self, run: &mut Run, socket: ClerkId) -> Checked<()> {
        let conversation = run.clients.conversation(socket);
        if conversation.last_reply() == Some(&Value::Simple("QUEUED".into())) {
            return Err(run.violation("retries: a connection is still within MULTI after its ONCE".into()));
        }
        let is_final = |reply: &Value| reply.error_code().is_none_or(|code| !ASK_AGAIN.contains(&code));
        let reply = conversation.calls[0].answer.as_ref().map(|(reply, _)| reply.clone()).filter(is_final);
        let Some((reply, payment)) = reply.zip(self.open.as_mut()) else { return Ok(()) };
        // Compare errors by their code only, because two `MOVED` errors, for example, may name different
        // addresses.
        let is_same =
            |it: &Value| *it == reply || it.error_code().is_some_and(|it| Some(it) == reply.error_code());
        if let Some(first) = payment.lost.as_ref().filter(|first| !is_same(first)) {
            return Err(run.violation(format!("retries: a payment got {first:?}, and its retry {reply:?}")));
        }
        if run.rng.chance(3, 4) {
            payment.lost = Some(reply);
            run.tally.add("payments repeated");
        } else {
            self.paid += i64::from(reply.error_code().is_none());
            self.open = None;
        }
        Ok(())
    }

    /// Checks that the account's balance equals the number of payments that the payer saw succeed.
    pub(super) fn judge(self, run: &mut Run, other_group: &OtherGroup) -> Checked<()> {
        let line = format!("GET {}", self.account);
        let balance = if other_group.serves(self.slot()) {
            other_group.read(&line)
        } else {
            run.insist_anywhere(&line)?
        };
        match balance {
            Value::Null if self.paid == 0 => Ok(()),
            Value::Bulk(digits) if digits == self.paid.to_string() => Ok(()),
            other => {
                Err(run
                    .violation(format!("retries: {} payments have made a balance of {other:?}", self.paid)))
            }
        }
    }
}
