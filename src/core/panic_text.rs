//! Reads the payload of a caught panic.

use alloc::string::String;
use core::any::Any;

/// Returns the message in `payload`, if it has one.
pub fn panic_text(payload: &(dyn Any + Send)) -> Option<&str> {
    payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied())
}
