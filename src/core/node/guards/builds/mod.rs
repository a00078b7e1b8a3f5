//! Guards a user's program against its own next build, without any code from the user.
//!
//! Raft assumes that all nodes run the same state machine for ever. A program gets new builds, and ordinary changes break
//! that assumption:
//!
//! | the new build | would | so a node | in |
//! | --- | --- | --- | --- |
//! | changes what a command does | rewrite the past when it replays the log | saves a snapshot when it stops | `replica/compaction.rs` |
//! | | do the same after a crash | compares the replay with its stored results | `../divergence/results.rs` |
//! | | differ from the old nodes | compares fingerprints of the states | `../divergence/states.rs` |
//! | adds a field or a variant | halt the old nodes | asks the voters before it appends the command | `readers.rs` |
//! | is another program | join, and write | compares the names of commands and fields | `../../belonging/meeting.rs` |
//!
//! `../divergence/trust.rs` decides whose state counts after a difference.
//!
//! All this applies to a state machine that describes its [`Program`](crate::replica::Program).

pub(in crate::node) mod readers;
