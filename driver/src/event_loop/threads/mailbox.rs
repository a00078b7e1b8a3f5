//! The channel through which helper threads send messages to the event loop. For example, the loop does not
//! read configuration files itself, so a thread reads them and sends their contents here.

use std::any::Any;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate::gateway::UserFile;
use quorate::node::RequestId;
use quorate::raft::LogId;
use quorate::replica::Outcome;
use quorate::replica::redis::ScriptDone;
use quorate::storage::Backup;

use crate::os::wakeup::Wakeup;
use crate::tls::Policy;

/// The reply for a client, encoded in RESP3, or the text of an error reply.
pub(crate) type Answer = Result<Vec<u8>, String>;

/// A backup, with its last entry and its digest.
pub(crate) type Taken = (Backup, LogId, u128);

#[derive(Debug)]
pub(crate) enum Message {
    Gossip(super::gossip::Answer),
    Tls(Box<Policy>),
    /// The path from the `aclfile` setting, and the users that the file defines.
    Users(Option<PathBuf>, UserFile),
    /// New values for settings, as name-value pairs in the format of `CONFIG SET`.
    Settings(Vec<(&'static str, String)>),
    Reply(RequestId, Answer),
    /// The backup that a database's thread has taken for `SNAPSHOT OPEN`.
    Backup(RequestId, Box<Taken>),
    /// The result of encoding a large command on a helper thread (`DriverRequest::Encode`).
    Encoded(RequestId, Outcome),
    /// A chunk of a streamed reply, other than the last chunk.
    Piece(RequestId, Vec<u8>),
    Script(Box<ScriptDone>),
    /// The result of a background task: a type-erased `TaskDone` for the node's state machine.
    Task(Box<dyn Any + Send>),
    /// A background task has panicked. The event loop must panic too, because the state that the task borrowed
    /// is lost.
    Panic(Box<dyn Any + Send>),
}

#[derive(Debug, Clone)]
pub(crate) struct Mailbox {
    messages: Sender<Message>,
    wakeup: Arc<Wakeup>,
}

impl Mailbox {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> (Self, Receiver<Message>) {
        let (messages, received) = channel();
        (Self { messages, wakeup }, received)
    }

    pub(crate) fn post(&self, message: Message) {
        // Sending fails only if the event loop has ended.
        let _ = self.messages.send(message);
        self.wakeup.notify();
    }
}
