//! Keeps the message of a panic from remote clients. Such a message may quote data that the client's user may not read.
//!
//! The message is part of the reply, which sessions and keys keep, and which the node's own callers get in full. So the
//! door removes it from each result that leaves, whichever node or release has made that result.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use ciborium::Value;

use crate::clerk::CallError;
use crate::replica::{Outcome, panic_in, write_panic};
use crate::typed::database::BEFORE_PANIC_MESSAGE;

/// What a client gets in place of the message.
const HIDDEN: &str = "its message is only in the log of the node at which it happened";

/// The first bytes of the CBOR of an `Err`.
const ERR: &[u8] = b"\xa1\x63Err";

pub(super) fn without_message(result: Result<Outcome, CallError>) -> Result<Outcome, CallError> {
    match result {
        Ok(Outcome::Reply(reply)) => Ok(Outcome::Reply(cleaned(&reply).map_or(reply, Bytes::from))),
        Err(CallError::Panicked(_)) => Err(CallError::Panicked(HIDDEN.into())),
        other => other,
    }
}

/// Returns the reply to send instead, if `reply` has the message of a panic.
fn cleaned(reply: &[u8]) -> Option<Vec<u8>> {
    let lead = BEFORE_PANIC_MESSAGE.as_bytes();
    let is_error_of_panic = reply.starts_with(ERR) && reply.windows(lead.len()).any(|it| it == lead);
    if !is_error_of_panic && panic_in(reply).is_none() {
        return None;
    }
    // A database turns a panic into an error of the program's type, which the client must still be able to decode.
    let mut out = Vec::new();
    if is_error_of_panic && let Ok(mut error) = ciborium::from_reader::<Value, _>(reply) {
        cut_texts(&mut error);
        // Writing a value to memory cannot fail.
        let _ = ciborium::into_writer(&error, &mut out);
    } else {
        write_panic(HIDDEN, &mut out);
    }
    Some(out)
}

/// The decoder has limited the depth of `value`.
fn cut_texts(value: &mut Value) {
    match value {
        Value::Text(text) => {
            if let Some((before, _)) = text.split_once(BEFORE_PANIC_MESSAGE) {
                *text = String::from_iter([before, BEFORE_PANIC_MESSAGE, HIDDEN]);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(cut_texts),
        Value::Map(members) => members.iter_mut().for_each(|(_, value)| cut_texts(value)),
        Value::Tag(_, inner) => cut_texts(inner),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;

    use super::*;
    use crate::typed::{decode, encode_checked};

    #[test]
    fn error_of_a_database_keeps_its_type_and_loses_the_message_but_data_stays_whole() {
        type Error = BTreeMap<String, (u8, String)>;
        let error = |message: &str| {
            Error::from([("sell".into(), (4, format!("failed: {BEFORE_PANIC_MESSAGE}{message}")))])
        };
        let sent = |reply: Result<Error, Error>| -> Result<Error, Error> {
            let result = without_message(Ok(Outcome::Reply(encode_checked(&reply).unwrap())));
            let Ok(Outcome::Reply(bytes)) = result else { panic!("{result:?}") };
            decode(&bytes).unwrap()
        };
        assert_eq!(sent(Err(error(&"secret".repeat(2_000)))), Err(error(HIDDEN)));
        assert_eq!(sent(Ok(error("a row"))), Ok(error("a row")));
    }
}
