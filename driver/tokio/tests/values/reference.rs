//! Compares the library's CBOR with plain ciborium on any bytes. The fuzz target `cbor` includes this file too.

use std::collections::BTreeMap;
use std::fmt::Debug;

use quorate_core::typed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Checks that both decode the same `T` from `bytes` or both fail, and that both write the same bytes for that value.
/// Returns whether there was a value.
pub fn compare<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) -> bool {
    // In a reply, these announce an error.
    if matches!(bytes, [] | [0xff, ..]) {
        return false;
    }
    let mut rest = bytes;
    let expected =
        ciborium::de::from_reader_with_buffer::<T, _>(&mut rest, &mut vec![0; bytes.len().max(256)]);
    let expected = expected.ok().filter(|_| rest.is_empty());
    // The texts are compared, because NaN does not equal itself.
    assert_eq!(
        format!("{:?}", quorate_core::internal::read_reply::<T>(bytes).ok()),
        format!("{expected:?}"),
        "{bytes:x?}"
    );
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    if let Some(value) = expected.as_ref().filter(|it| typed::encode(it, &mut ours).is_ok()) {
        ciborium::into_writer(value, &mut theirs).unwrap();
        assert_eq!(ours, theirs, "{value:?}");
    }
    expected.is_some()
}

/// Compares both on types that ask a decoder for everything that serde has.
pub fn compare_all(bytes: &[u8]) {
    compare::<ciborium::Value>(bytes);
    compare::<Tree>(bytes);
    compare::<(Tolerant<Fields>, Tolerant<u8>, Tolerant<Option<String>>)>(bytes);
}

/// The names are single letters, so that a fuzzer finds them.
#[derive(Debug, Serialize, Deserialize)]
enum Tree {
    A,
    B(bool, (), Unit),
    C(u8, u16, u32, u64),
    D(i8, i16, i32, i64),
    E(u128, i128),
    F(f32, f64),
    G(char),
    H(String),
    I(std::ffi::CString),
    J(Option<Box<Self>>),
    K(Vec<Self>),
    L(BTreeMap<i64, Self>),
    M { a: Box<Self>, b: Wrapper },
    N(Fields),
    O(Tolerant<u16>, Tolerant<Fields>),
    P(ciborium::tag::Captured<u8>),
    Q(Guessed),
}

#[derive(Debug, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Serialize, Deserialize)]
struct Wrapper(Option<Unit>);

#[derive(Debug, Serialize, Deserialize)]
struct Fields {
    a: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    b: Option<[i8; 2]>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Guessed {
    Number(i64),
    Text(String),
    Flat {
        #[serde(flatten)]
        fields: Fields,
    },
}

/// Keeps the text of an error as its value, and lets the decoder go on wherever that has stopped.
#[derive(Debug, Serialize)]
struct Tolerant<T>(Result<T, String>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Tolerant<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(T::deserialize(deserializer).map_err(|error| error.to_string())))
    }
}
