//! Reads the requests in log entries, for the checks of the simulator.

use alloc::vec::Vec;

use super::{Request, SessionId, envelope};

/// Decodes the client request in the data of a command entry. Returns `None` if the entry holds no complete
/// client request.
pub fn request_of(data: &[u8]) -> Option<Request> {
    envelope::Envelope::decode(data).and_then(envelope::Envelope::to_request)
}

/// Returns the number that an entry which opens a session adds to its index, to make the session's id.
pub fn session_base_of(data: &[u8]) -> Option<SessionId> {
    let envelope::Envelope::OpenSession { base, .. } = envelope::Envelope::decode(data)? else { return None };
    Some(base)
}

/// Like `request_of`, but also reassembles requests that span [several entries](super::Replica::defer_heavy_work).
/// Call it for each entry in log order, with the same `parts` buffer.
pub fn joined_request_of(data: &[u8], parts: &mut Vec<u8>) -> Option<Request> {
    match envelope::Envelope::decode(data)? {
        envelope::Envelope::Part { offset, bytes } => {
            parts.truncate(offset as usize);
            parts.extend(bytes);
            None
        }
        envelope::Envelope::Join { .. } => request_of(&core::mem::take(parts)),
        whole => whole.to_request(),
    }
}
