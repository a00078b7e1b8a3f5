//! The return type of an app's command handler: a value for the client, or an error.

use alloc::string::String;
use core::fmt;

use crate::redis::resp::Value;

/// The result of a command handler: the value to send to the client, or an error.
pub type Answer = Result<Value, Refusal>;

/// An error returned by a command handler. The client receives it as a RESP error reply.
///
/// ```
/// use quorate_store::app::Refusal;
///
/// assert_eq!(Refusal::from("no such queue").to_string(), "ERR no such queue");
/// assert_eq!(Refusal::from("LOCKED until noon").to_string(), "LOCKED until noon");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(String);

impl Refusal {
    /// Returns the error message, including its leading error code such as `ERR`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Refusal {
    /// Converts a message into an error. If the first word is in upper case, it is used as the error code.
    /// Otherwise the code `ERR` is prepended.
    fn from(text: String) -> Self {
        let code = text.split(' ').next().unwrap_or_default();
        let has_code = code.len() > 1 && code.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        Self(if has_code { text } else { alloc::format!("ERR {text}") })
    }
}

impl From<&str> for Refusal {
    fn from(text: &str) -> Self {
        Self::from(String::from(text))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for Refusal {}
