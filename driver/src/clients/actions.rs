//! Performs the actions that a connection has asked for in a step, and puts its client on the right work lists.

use quorate::replica::StateMachine;
use quorate::time::Now;
use quorate::{gateway, node};

use super::{Clients, MAX_SPARES};
use crate::os::stderr::LogLevel;

impl Clients {
    /// Performs the actions of a connection's last step.
    pub(super) fn after_step<S: StateMachine>(
        &mut self,
        now: Now,
        key: u64,
        events: &mut Vec<node::Event<S>>,
    ) {
        while let Some(action) = self.actions.pop() {
            self.perform(now, key, action, events);
        }
        let Some(client) = self.clients.get_mut(key) else { return };
        if client.closing && client.connection.output().is_empty() {
            return self.close(now.mono, key, events);
        }
        client.connection.give_back(&mut self.spares, MAX_SPARES);
        self.memory.count(&mut client.connection);
        self.runs.follow(&mut client.connection);
        client.queue(key, &mut self.ready, &mut self.dirty);
        client.arm(key, &mut self.timers);
    }

    fn perform<S: StateMachine>(
        &mut self,
        now: Now,
        key: u64,
        action: gateway::Action,
        events: &mut Vec<node::Event<S>>,
    ) {
        match action {
            gateway::Action::Request { id, epoch, request } => {
                events.push(node::Event::Request { id, epoch, deadline: None, request });
            }
            gateway::Action::ListClients => self.listing.push_back(key),
            gateway::Action::Listen { topic, listens } => {
                events.push(node::Event::Listen { connection: key, topic, listens })
            }
            gateway::Action::Observe(interest) => {
                events.push(node::Event::Observe { connection: key, interest })
            }
            gateway::Action::Tell { to, notice } => self.notices.push((key, to, notice)),
            gateway::Action::Order { id, order } => self.orders.push((id, *order)),
            gateway::Action::Audit { line, is_routine: true } => {
                self.handshakes.stderr().log(LogLevel::Debug, line)
            }
            gateway::Action::Audit { line, is_routine: false } => {
                if let Some(line) = self.denials.admit(now.mono, line) {
                    self.handshakes.stderr().audit(line);
                }
            }
            gateway::Action::TakeSnapshot => events.push(node::Event::TakeSnapshot),
            gateway::Action::Close => {
                if let Some(client) = self.clients.get_mut(key) {
                    // Cork the socket so that the last reply and the FIN arrive together. A connection pool
                    // then sees that the connection is closed before it sends another command.
                    #[cfg(target_os = "linux")]
                    let _ = rustix::net::sockopt::set_tcp_cork(&client.stream.socket, true);
                    client.closing = true;
                    client.extend_closing(now);
                }
            }
            // Ignore an unknown action from a newer version of the library, and keep the connection open.
            _ => {}
        }
    }
}
