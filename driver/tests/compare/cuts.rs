//! Helpers for testing that a pipeline gets the same replies wherever its bytes are split into two writes.

use std::io;

use super::generate::Command;
use super::wire::Wire;

/// The commands of the pipeline, each with whether it is sent inline instead of as a RESP array. The pipeline
/// first deletes its keys, so every run starts from the same state.
const LINES: &[(&str, bool)] = &[
    ("DEL a b", false),
    ("SET a 1", false),
    ("set b '' NX GET", true),
    ("INCR a", true),
    ("GET a", false),
    ("HELLO x", false),
    ("ECHO 'x y'", true),
    ("MGET a b none", false),
    ("nonsense", true),
    ("APPEND b abc", false),
    ("GETRANGE b 0 -2", true),
    ("INCR b", false),
    ("MULTI", false),
    ("SET a 5", true),
    ("GET a", false),
    ("EXEC", true),
    ("PING", true),
    ("STRLEN", false),
];

/// Returns the encoded bytes of each command in the pipeline.
pub(crate) fn pipeline() -> Vec<Vec<u8>> {
    let bytes = |&(line, inline): &(&str, bool)| {
        if inline {
            return format!("{line}\r\n").into_bytes();
        }
        let argv: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
        Command::plain(&argv).bytes()
    };
    let mut commands: Vec<Vec<u8>> = LINES.iter().map(bytes).collect();
    // Add a value that contains RESP syntax, and a read of a missing key, whose reply differs between RESP2 and
    // RESP3.
    commands.push(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$6\r\n\r\n*1\r\n\r\n".to_vec());
    commands.push(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n".to_vec());
    commands.push(b"*2\r\n$3\r\nGET\r\n$4\r\nnone\r\n".to_vec());
    commands
}

/// Sends `commands` in two parts, and makes sure that the server has read the first `cut` bytes before sending
/// the rest. Returns all bytes that the server sends until it closes the connection.
pub(crate) fn replies(address: &str, protocol: u8, commands: &[Vec<u8>], cut: usize) -> io::Result<Vec<u8>> {
    let bytes = commands.concat();
    let mut wire = Wire::connect(address)?;
    // Discard the reply to `HELLO`: it contains the client id, which differs for each connection.
    wire.ask(&["HELLO", &protocol.to_string()])?;
    // The `PING` is in the same write as the first part, so its reply shows that the server has read that part.
    wire.send(&[b"PING\r\n", &bytes[..cut]].concat())?;
    let mut end = 0;
    let mut whole = 0;
    for command in commands {
        end += command.len();
        whole += usize::from(end <= cut);
    }
    let mut replies: Vec<Vec<u8>> = Vec::new();
    for _ in 0..=whole {
        replies.extend(wire.reply()?);
    }
    wire.send(&bytes[cut..])?;
    for _ in whole..commands.len() {
        replies.extend(wire.reply()?);
    }
    replies.push(wire.finish()?);
    Ok(replies.concat())
}
