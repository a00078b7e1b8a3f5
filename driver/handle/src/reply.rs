//! The result of a call on its way from the node to the caller.

use std::pin::Pin;

use quorate_core::bytes::Bytes;
use quorate_core::clerk::CallError;
use quorate_core::replica::Outcome;
use quorate_core::typed::{self, TypedMachine};

/// The future of a call that `#[calls]` has generated.
pub(crate) type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, CallError>> + Send + 'a>>;

/// The longest reply that is copied. It takes no more space than any other result.
const SHORT: usize = 32;

/// The replies of a step are slices of one buffer. A short reply is copied out of it, so that the callers' threads do not
/// compete for that buffer's reference count.
#[derive(Debug)]
pub enum Reply {
    Short(usize, [u8; SHORT]),
    Other(Result<Outcome, CallError>),
}

impl From<Result<Outcome, CallError>> for Reply {
    #[inline]
    fn from(result: Result<Outcome, CallError>) -> Self {
        match result {
            Ok(Outcome::Reply(reply)) if reply.len() <= SHORT => {
                let mut short = [0; SHORT];
                short[..reply.len()].copy_from_slice(&reply);
                Self::Short(reply.len(), short)
            }
            other => Self::Other(other),
        }
    }
}

impl Reply {
    pub(crate) fn into_result(self) -> Result<Outcome, CallError> {
        match self {
            Self::Short(len, short) => Ok(Outcome::Reply(Bytes::copy_from_slice(&short[..len]))),
            Self::Other(result) => result,
        }
    }

    #[inline]
    pub(crate) fn decode<S: TypedMachine>(self) -> Result<S::Reply, CallError> {
        match self {
            Self::Short(len, short) => quorate_core::internal::read_reply(&short[..len]),
            Self::Other(result) => typed::decode_reply(result?),
        }
    }
}
