//! Compares the keyspace events of the two servers, for episodes whose first command enables those events.

use std::io;

use crate::generate::Command;
use crate::run::{Difference, Servers};
use crate::wire::{Wire, elements, text};

/// Two connections that subscribe to keyspace events: the first on Redis, the second on Quorate.
pub(crate) struct Listeners([Wire; 2]);

impl Listeners {
    pub(crate) fn of(servers: &Servers, commands: &[Command]) -> io::Result<Option<Self>> {
        if !commands.first().is_some_and(|first| first.is_sub("config", "set")) {
            return Ok(None);
        }
        let mut wires = [Wire::connect(&servers.redis)?, Wire::connect(&servers.ours[0])?];
        for wire in &mut wires {
            wire.ask(&["PSUBSCRIBE", "__key*"])?;
        }
        Ok(Some(Self(wires)))
    }

    /// Disables keyspace events and compares the events that both servers sent. Returns the first differing
    /// event and the next few, or `None` if all are equal.
    pub(crate) fn finish(mut self, servers: &Servers) -> io::Result<Option<Difference>> {
        let mut heard = [Vec::new(), Vec::new()];
        for (at, address) in [&servers.redis, &servers.ours[0]].into_iter().enumerate() {
            let mut speaker = Wire::connect(address)?;
            speaker.ask(&["CONFIG", "SET", "notify-keyspace-events", ""])?;
            speaker.ask(&["PUBLISH", "__key_end", ""])?;
            while let Some(message) = self.0[at].reply()? {
                match elements(&message)[..] {
                    [_, _, channel, key] if text(channel) != b"__key_end" => {
                        heard[at].push([text(channel), b" ", text(key), b"; "].concat());
                    }
                    _ => break,
                }
            }
        }
        if heard[0] == heard[1] {
            return Ok(None);
        }
        let at = heard[0].iter().zip(&heard[1]).take_while(|(a, b)| a == b).count();
        let [redis, ours] = heard.map(|all| all[at..all.len().min(at + 4)].concat());
        Ok(Some(Difference { command: Command::plain(&["(events)"]), redis, ours }))
    }
}
