//! Resolves the addresses of other nodes. Host names are resolved on a separate thread, because a DNS lookup
//! can block for a long time.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use quorate::raft::NodeId;

use crate::os::wakeup::Wakeup;

/// A node's id, and the result of resolving its address.
pub(crate) type Answer = (NodeId, io::Result<SocketAddr>);

/// Resolves host names on a background thread, which is started for the first lookup.
#[derive(Debug)]
pub(crate) struct Resolver {
    wakeup: Arc<Wakeup>,
    questions: Option<Sender<(NodeId, String)>>,
    answers: Receiver<Answer>,
    answer: Sender<Answer>,
}

impl Resolver {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Self {
        let (answer, answers) = channel();
        Self { wakeup, questions: None, answers, answer }
    }

    /// Returns the socket address immediately if `address` is numeric. For a host name, starts a lookup and
    /// returns `None`; [`try_next`](Self::try_next) returns the result later.
    pub(crate) fn resolve(&mut self, peer: NodeId, address: String) -> Option<SocketAddr> {
        if let Ok(numeric) = address.parse() {
            return Some(numeric);
        }
        if self.questions.is_none() {
            self.start();
        }
        let asked = self.questions.as_ref().is_some_and(|q| q.send((peer, address)).is_ok());
        if !asked {
            let _ = self.answer.send((peer, Err(io::ErrorKind::OutOfMemory.into())));
            self.wakeup.notify();
        }
        None
    }

    /// Returns the result of the next finished lookup, if there is one.
    pub(crate) fn try_next(&self) -> Option<Answer> {
        self.answers.try_recv().ok()
    }

    fn start(&mut self) {
        let (questions, asked) = channel();
        let (answer, wakeup) = (self.answer.clone(), Arc::clone(&self.wakeup));
        let run = move || look_up(&asked, &answer, &wakeup);
        if thread::Builder::new().name("resolver".into()).spawn(run).is_ok() {
            self.questions = Some(questions);
        }
    }
}

fn look_up(asked: &Receiver<(NodeId, String)>, answer: &Sender<Answer>, wakeup: &Wakeup) {
    // Successive lookups rotate through a name's addresses, so that one dead address does not keep the others
    // from being tried. Each name has its own count: with a shared count, two peers would each keep one of two
    // addresses.
    let mut lookups = BTreeMap::<String, usize>::new();
    for (peer, name) in asked {
        let tries = *lookups.entry(name.clone()).and_modify(|count| *count += 1).or_default();
        let found = name.to_socket_addrs().and_then(|all| {
            let all: Vec<_> = all.collect();
            let turn = tries.checked_rem(all.len()).ok_or(io::ErrorKind::NotFound)?;
            all.get(turn).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
        });
        if answer.send((peer, found)).is_err() {
            return;
        }
        wakeup.notify();
    }
}
