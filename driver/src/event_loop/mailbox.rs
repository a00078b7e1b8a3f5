//! Messages from other threads to the event loop, which opens no file itself.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate::gateway::{Commands, UserFile};
use quorate::node::RequestId;
use quorate::replica::{Outcome, ScriptDone};

use crate::flags::Usage;
use crate::os::wakeup::Wakeup;
use crate::tls::Policy;

/// A client's reply in RESP3, or the text of its error.
pub(crate) type Answer = Result<Vec<u8>, String>;

#[derive(Debug)]
pub(crate) enum Message {
    Gossip(super::gossip::Answer),
    Tls(Box<Policy>),
    /// The setting `aclfile`, and the users in it.
    Users(Option<PathBuf>, UserFile),
    /// New values, as CONFIG SET takes them.
    Settings(Vec<(&'static str, String)>),
    Reply(RequestId, Answer),
    /// The result of `Order::Encode`.
    Encoded(RequestId, Outcome),
    /// A part of a reply, but not its last.
    Piece(RequestId, Vec<u8>),
    Script(Box<ScriptDone>),
    /// A `TaskDone` of the node's state machine.
    Task(Box<dyn Any + Send>),
    /// A task has panicked, and so must the loop: the state is lost.
    Panic(Box<dyn Any + Send>),
}

impl Message {
    /// Reads a file of users. Without one, there are none.
    pub(crate) fn users(path: Option<&Path>, commands: &Commands) -> Result<Self, Usage> {
        let read = |path: &Path| {
            let text = crate::os::text::read(path)?;
            // An editor may be rewriting it, and without its line the default user needs no password.
            if text.trim().is_empty() {
                return Err(format!(
                    "{} is empty; for no users, write a comment (#) into it",
                    path.display()
                ));
            }
            UserFile::parse(&text, commands).map_err(|error| format!("{}, {error}", path.display()))
        };
        let users = path.map(read).transpose().map_err(|why| Usage::flag("aclfile", why))?;
        Ok(Self::Users(path.map(Into::into), users.unwrap_or_default()))
    }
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
        // This fails only if the loop has ended.
        let _ = self.messages.send(message);
        self.wakeup.notify();
    }
}
