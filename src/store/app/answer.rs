//! What a command answers.

use alloc::string::String;
use core::fmt;

use crate::codec::resp::Value;

/// A value, or the reason why there is none.
pub type Answer = Result<Value, Refusal>;

/// Why a command did not do what it was asked for. Clients get it as an error of Redis's protocol.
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
    /// The code and the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Refusal {
    /// A first word in capitals is the code of the error. Other texts get the code `ERR`.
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
