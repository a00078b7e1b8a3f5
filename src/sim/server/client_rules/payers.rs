//! Payers that follow the manual's rules for `ONCE`, and lose many replies.

use super::super::Run;
use super::other_group::OtherGroup;
use crate::codec::resp::Value;
use crate::raft::NodeId;
use crate::sim::{Checked, ClerkId};

/// The errors after which the manual says to send the same number again.
const ASK_AGAIN: [&[u8]; 6] =
    [b"UNDETERMINED", b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING", b"MOVED", b"MISCONF"];

/// The id of a session of the other group, which this group answers with `MOVED`.
const FOREIGN_SESSION: i64 = 1 << 45 | 1;

pub(super) struct Payer {
    account: &'static str,
    session: i64,
    /// The number of the last payment, and how many have succeeded.
    number: u64,
    paid: i64,
    open: Option<Payment>,
    attempt: Option<ClerkId>,
    is_retired: bool,
}

struct Payment {
    is_transaction: bool,
    /// A final reply that the payer pretends to have lost.
    lost: Option<Value>,
}

/// The first two payers share the slot that moves.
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
        // A pool gives the connection to its next user.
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
        // Errors may differ in an address.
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

    /// The account has exactly the payments that the payer knows of.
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
