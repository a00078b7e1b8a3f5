//! The clients of a cluster of journals, and the checks of their replies.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::world::{MS, Sim};
use crate::internal::Amendment;
use crate::internal::methods::*;
use crate::node::RequestId;
use crate::raft::NodeId;
use crate::replica::{Outcome, Request, SessionId};
use crate::rng::Rng;
use crate::sim::Answer;
use crate::time::Micros;

/// The length of each command, in bytes.
const COMMAND: usize = 300;

/// The time after which a client with a session sends its request again.
const TIMEOUT: Micros = 400 * MS;

/// A client that sends the requests of one session, one at a time and each until it has an answer.
#[derive(Debug, Default)]
struct Numbered {
    session: Option<SessionId>,
    seq: u64,
    /// The current request, and the id of its command.
    request: Option<(Request, u64)>,
    sent: Option<(RequestId, Micros)>,
}

/// A request that is never repeated.
#[derive(Debug, Clone, Copy)]
enum Single {
    Write {
        id: u64,
    },
    /// A read that must see this many ids, because a reply had shown them before it began.
    Read {
        least: u64,
    },
}

/// All clients, and what they have been told.
#[derive(Debug, Default)]
pub(super) struct Clients {
    numbered: [Numbered; 4],
    single: Vec<(RequestId, Single)>,
    last_id: u64,
    /// The reply to each acknowledged command: its position in the journal, from 1.
    positions: BTreeMap<u64, u64>,
    /// The commands of which a node has said that they have not run.
    refused: Vec<u64>,
    highest: u64,
}

fn command(id: u64) -> Bytes {
    id.to_le_bytes().into_iter().cycle().take(COMMAND).collect()
}

fn number(reply: &[u8]) -> Result<u64, String> {
    reply.try_into().map(u64::from_le_bytes).map_err(|_| format!("a client gets the reply {reply:?}"))
}

impl Clients {
    pub(super) fn acknowledged(&self) -> usize {
        self.positions.len()
    }

    /// Sends a write without a session to `node`.
    pub(super) fn write(&mut self, sim: &mut Sim, node: NodeId) {
        self.last_id += 1;
        let id = self.last_id;
        self.single.push((sim.request(node, Request::Write(command(id))), Single::Write { id }));
    }

    /// Sends one request of a random kind to `node`.
    pub(super) fn act(&mut self, sim: &mut Sim, node: NodeId, rng: &mut Rng) {
        match rng.below(100) {
            0..=1 => {
                let (Some(replica), mut amendment) = (sim.replica(node), Amendment::default()) else {
                    return;
                };
                amendment.set(replica.catalog(), b"note", &rng.next_u64().to_le_bytes());
                sim.request(node, amendment.into_request());
            }
            2..=14 => self
                .single
                .push((sim.request(node, Request::Read(Bytes::new())), Single::Read { least: self.highest })),
            15..=54 => self.write(sim, node),
            _ => {
                let client = &mut self.numbered[rng.below(4) as usize];
                if client.sent.is_some_and(|(_, at)| sim.now() < at + TIMEOUT) {
                    return;
                }
                self.last_id += 1;
                let (request, _) = client.request.get_or_insert_with(|| {
                    let (id, seq) = (self.last_id, client.seq);
                    let request = match client.session {
                        None => Request::OpenSession { nonce: id.to_string().into() },
                        Some(session) if rng.chance(1, 20) => Request::CloseSession { session },
                        Some(session) => Request::Once { session, seq, ack: seq, command: command(id) },
                    };
                    (request, id)
                });
                client.sent = Some((sim.request(node, request.clone()), sim.now()));
            }
        }
    }

    /// Takes the answers that have arrived. Returns an error if one of them is wrong.
    pub(super) fn listen(&mut self, sim: &mut Sim, rng: &mut Rng) -> Result<(), String> {
        for (request, single) in std::mem::take(&mut self.single) {
            match (sim.take_answer(request), single) {
                (None, _) => self.single.push((request, single)),
                (Some(Answer::Outcome(Outcome::Reply(reply))), Single::Write { id }) => {
                    self.acknowledge(id, &reply)?
                }
                (Some(Answer::Outcome(Outcome::Refused(_))), Single::Write { id }) => self.refused.push(id),
                (Some(Answer::Outcome(Outcome::Reply(reply))), Single::Read { least }) => {
                    match number(&reply)? {
                        seen if seen < least => {
                            return Err(format!("a read sees {seen} ids after a reply has shown {least}"));
                        }
                        seen => self.highest = self.highest.max(seen),
                    }
                }
                (Some(_), _) => {}
            }
        }
        for at in 0..self.numbered.len() {
            let client = &mut self.numbered[at];
            let Some(answer) = client.sent.and_then(|(request, _)| sim.take_answer(request)) else {
                continue;
            };
            client.sent = None;
            match (answer, client.request.clone()) {
                (Answer::Outcome(Outcome::SessionOpened(session)), _) => {
                    *client = Numbered { session: Some(session), seq: 1, ..Numbered::default() };
                }
                (
                    Answer::Outcome(Outcome::SessionClosed | Outcome::Session(_)),
                    Some((Request::CloseSession { .. }, _)),
                ) => {
                    *client = Numbered::default();
                }
                (Answer::Outcome(Outcome::Session(error)), request) => {
                    return Err(format!("{request:?} ends with {error:?}"));
                }
                (Answer::Outcome(Outcome::Reply(reply)), Some((_, id))) => {
                    // In the other cases, the client acts as if the reply were lost.
                    if rng.chance(2, 3) {
                        (client.request, client.seq) = (None, client.seq + 1);
                    }
                    self.acknowledge(id, &reply)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, id: u64, reply: &[u8]) -> Result<(), String> {
        let position = number(reply)?;
        self.highest = self.highest.max(position);
        match self.positions.insert(id, position).filter(|first| *first != position) {
            Some(first) => {
                Err(format!("command {id} gets the reply {first}, and {position} when it is repeated"))
            }
            None => Ok(()),
        }
    }

    /// Checks the final content of a database against all replies.
    pub(super) fn judge(&self, ids: &[u64]) -> Result<(), String> {
        let found: BTreeMap<u64, u64> = ids.iter().copied().zip(1..).collect();
        if found.len() < ids.len() {
            return Err("a command has run twice".into());
        }
        if let Some(id) = self.refused.iter().find(|id| found.contains_key(id)) {
            return Err(format!("command {id} was refused, but has run"));
        }
        match self.positions.iter().find(|(id, position)| found.get(id) != Some(position)) {
            Some((id, position)) => {
                Err(format!("command {id} got the reply {position}, but is at {:?}", found.get(id)))
            }
            None if self.positions.is_empty() => Err("no command was acknowledged".into()),
            None => Ok(()),
        }
    }
}
