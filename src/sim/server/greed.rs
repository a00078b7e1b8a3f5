//! A run with clients that demand more memory than the budgets allow.
//!
//! The simulated cluster checks the budgets after every step. This module checks that well-behaved clients are
//! still served.

use super::{Run, SECOND};
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::sim::Checked;

impl Run {
    pub(super) fn greed(&mut self) -> Checked<()> {
        let node = self.any(&self.members());
        self.flood_subscribers(node)?;
        self.insist(node, "SETRANGE page 1000000 x")?;
        self.stop_reading(node)?;
        self.abandon_sessions(node)
    }

    /// Sends `lines` as a pipeline and waits for all replies. If any reply is an error, reports a violation
    /// under the name `checker`.
    pub(super) fn expect_no_error(&mut self, checker: &str, node: NodeId, lines: &[String]) -> Checked<()> {
        let socket = self.clients.ask_all(&mut self.cluster, node, false, lines);
        let replies: Vec<_> = self.until("a pipeline", |run| {
            Ok(run.clients.conversation(socket).calls.iter().map(|it| it.answer.clone()).collect())
        })?;
        self.clients.close(&mut self.cluster, socket);
        let error = replies.iter().find(|(reply, _)| reply.error_code().is_some());
        error.map_or(Ok(()), |(error, _)| Err(self.violation(format!("{checker}: a pipeline got {error:?}"))))
    }

    fn flood_subscribers(&mut self, node: NodeId) -> Checked<()> {
        self.insist(node, "CONFIG SET notify-keyspace-events E$")?;
        let patterns = (0..20).map(|n| format!("PSUBSCRIBE *:user:{n}"));
        let lines: Vec<_> = patterns.chain(["SUBSCRIBE __keyevent@0__:set".into()]).collect();
        let socket = self.clients.ask_all(&mut self.cluster, node, false, &lines);
        self.until("the subscriptions", |run| Ok(run.clients.are_answered().then_some(())))?;
        let mset = |at| (at..at + 2_500).fold(String::from("MSET"), |line, n| line + &format!(" #op#{n}# v"));
        self.expect_no_error("greed", node, &(0..20_000).step_by(2_500).map(mset).collect::<Vec<_>>())?;
        self.pass(SECOND)?;
        let got = &self.clients.conversation(socket).messages;
        if !got.iter().copied().eq(0..20_000) {
            return Err(self.violation(format!("messages: {} of 20,000 events came", got.len())));
        }
        self.clients.close(&mut self.cluster, socket);
        Ok(())
    }

    fn stop_reading(&mut self, node: NodeId) -> Checked<()> {
        let lines = vec![String::from("GETRANGE page 0 100000"); 200];
        let sockets: Vec<_> =
            (0..12).map(|_| self.clients.ask_all(&mut self.cluster, node, true, &lines)).collect();
        self.expect_no_error("greed", node, &vec!["INCR count".into(); 100])?;
        self.pass(SECOND)?;
        let left = sockets.iter().filter(|it| self.clients.conversation(**it).is_open).count();
        sockets.into_iter().for_each(|socket| self.clients.close(&mut self.cluster, socket));
        match left {
            1..12 => Ok(()),
            _ => Err(self.violation(format!("greed: {left} of 12 slow readers are left"))),
        }
    }

    fn abandon_sessions(&mut self, node: NodeId) -> Checked<()> {
        let mut lines = Vec::new();
        for _ in 0..70 {
            let Value::Integer(id) = self.insist(node, "SESSION OPEN")? else { continue };
            lines.push(format!("ONCE {id} 1 1 GETEX page EX 3600"));
            self.insist(node, &lines[lines.len() - 1])?;
        }
        for (line, code) in
            [(&*lines[0], "STALESEQ"), ("SESSION KILL ALL", ""), (&lines[69], "SESSIONEXPIRED")]
        {
            if self.ask(node, line)?.is_none_or(|it| it.error_code().unwrap_or_default() != code.as_bytes()) {
                return Err(self.violation(format!("sessions: {line} should get {code:?}")));
            }
        }
        Ok(())
    }
}
