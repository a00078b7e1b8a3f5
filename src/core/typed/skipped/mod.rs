//! Finds a struct of the state with a field that is never serialized, and that a snapshot would therefore lose.
//!
//! Serde shows a field with `#[serde(skip)]` to neither a serializer nor a deserializer. But a serializer sees where in
//! memory the other fields are. Padding is always shorter than a struct's alignment, so a longer gap is a field.
//!
//! A serializer sees only the structs of the default value. `layout.rs` searches the types within collections, options,
//! enums and pointers. Neither raises a false alarm, and so both miss a field that fits into padding.

mod layout;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::type_name;
use core::fmt::Error;
use core::ops::Range;

use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize};

use super::parts::is_derived_struct;
use crate::replica::Supervisor;

type Name = &'static str;

/// Fails if `M` has a skipped field, which no code of the user can rebuild while it is deserialized. `hook` says how to
/// declare the hook that rebuilds such fields. Only the default value is searched unless the `supervisor` catches panics.
pub fn refuse_skipped_fields<M: Default + Serialize + DeserializeOwned>(
    hook: &str,
    supervisor: Option<Supervisor>,
) -> Result<(), String> {
    let mut search = Search::default();
    search.value(&M::default());
    let seen = search.found.iter().find(|(path, _)| is_derived_struct::<M>(path)).map(|(_, name)| *name);
    let Some(name) = seen.or_else(|| layout::find::<M>(supervisor.filter(Supervisor::catches)?)) else {
        return Ok(());
    };
    Err(format!(
        "the type `{name}` has a field with #[serde(skip)], which a restart would empty; nothing was changed. Remove that \
         attribute, or rebuild the field in {hook}. If the field may be lost, leave that function empty"
    ))
}

#[derive(Default)]
struct Search {
    /// The fields that lead to the current value.
    path: Vec<Name>,
    /// The path and the type of each struct with a gap.
    found: Vec<(Vec<Name>, Name)>,
}

impl Search {
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) {
        let (whole, alignment) = (place(value), align_of_val(value));
        // A value that cannot be serialized is reported by the first snapshot.
        let _ = value.serialize(Walk {
            search: self,
            whole,
            alignment,
            type_name: type_name::<T>(),
            fields: None,
        });
    }
}

fn place<T: ?Sized>(value: &T) -> Range<usize> {
    let start = core::ptr::from_ref(value).addr();
    start..start + size_of_val(value)
}

/// The serializer for one value.
struct Walk<'a> {
    search: &'a mut Search,
    whole: Range<usize>,
    alignment: usize,
    type_name: Name,
    /// The places of the fields so far, or `None` if the value cannot be judged.
    fields: Option<Vec<Range<usize>>>,
}

impl ser::SerializeStruct for Walk<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result<(), Error> {
        let field = place(value);
        // With `serialize_with`, the serializer gets a wrapper that lies elsewhere.
        self.fields.take_if(|_| field.start < self.whole.start || field.end > self.whole.end);
        if let Some(fields) = &mut self.fields {
            fields.push(field);
        }
        self.search.path.push(name);
        self.search.value(value);
        self.search.path.pop();
        Ok(())
    }

    fn skip_field(&mut self, _: Name) -> Result<(), Error> {
        self.fields = None;
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        let Some(mut places) = self.fields else { return Ok(()) };
        places.extend([self.whole.start..self.whole.start, self.whole.end..self.whole.end]);
        places.sort_by_key(|it| (it.start, it.end));
        if places.windows(2).any(|pair| pair[1].start >= pair[0].end + self.alignment) {
            self.search.found.push((self.search.path.clone(), self.type_name));
        }
        Ok(())
    }
}

/// Takes the members of any other container. An error would be quicker, but a user's `Serialize` may unwrap it.
struct Ignored;

macro_rules! ignored {
    ($($trait:ident { $($method:ident($($name:ty)?))* })*) => {$(
        impl ser::$trait for Ignored {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? _: &T) -> Result<(), Error> { Ok(()) })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

ignored! {
    SerializeSeq { serialize_element() } SerializeTuple { serialize_element() } SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() } SerializeMap { serialize_key() serialize_value() }
    SerializeStructVariant { serialize_field(Name) }
}

macro_rules! unseen {
    ($result:ty = $value:expr; $($method:ident($($type:ty),*))*) => {
        $(fn $method(self, $(_: $type),*) -> Result<$result, Error> { Ok($value) })*
    };
}

impl ser::Serializer for Walk<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Ignored;
    type SerializeTuple = Ignored;
    type SerializeTupleStruct = Ignored;
    type SerializeTupleVariant = Ignored;
    type SerializeMap = Ignored;
    type SerializeStruct = Self;
    type SerializeStructVariant = Ignored;

    unseen! { () = ();
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_f32(f32)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128) serialize_f64(f64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128) serialize_none()
        serialize_unit() serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    unseen! { Ignored = Ignored;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(Name, usize)
        serialize_tuple_variant(Name, u32, Name, usize) serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, _: &T) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        _: &T,
    ) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Error> {
        self.search.value(value);
        Ok(())
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self, Error> {
        // A wrapper such as `Mutex` passes on its content, which has another name.
        let own = self.type_name.split('<').next().and_then(|path| path.rsplit("::").next());
        Ok(Self { fields: (own == Some(name)).then(Vec::new), ..self })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

#[cfg(test)]
#[allow(dead_code, reason = "the skipped fields are never read")]
mod tests {
    use alloc::collections::BTreeMap;
    use core::marker::PhantomData;

    use serde::{Deserialize, Serialize};

    use super::*;

    /// Returns whether the first of the given types is refused.
    macro_rules! is_refused {
        ($($item:item)*) => {{
            $(#[derive(Default, Serialize, Deserialize)] $item)*
            refuse_skipped_fields::<State>("", None).is_err()
        }};
    }

    #[test]
    fn skipped_field_is_found_in_the_state_and_in_the_structs_within() {
        assert!(is_refused!(
            struct State {
                a: Vec<String>,
                #[serde(skip)]
                b: BTreeMap<String, usize>,
            }
        ));
        assert!(is_refused!(
            struct State {
                a: String,
                #[serde(skip)]
                b: bool,
            }
        ));
        assert!(is_refused!(
            struct State {
                #[serde(skip)]
                b: u8,
            }
        ));
        assert!(is_refused!(
            struct State(Inner);
            struct Inner {
                a: u8,
                #[serde(skip)]
                b: Vec<u8>,
            }
        ));
        assert!(is_refused!(
            struct State {
                a: u8,
                b: Inner,
            }
            struct Inner {
                a: u8,
                #[serde(skip)]
                b: u64,
            }
        ));
    }

    #[test]
    fn padding_and_other_attributes_raise_no_alarm() {
        assert!(!is_refused!(
            struct State {
                a: u8,
                b: String,
                c: u32,
                d: core::time::Duration,
                e: Range<u16>,
            }
        ));
        assert!(!is_refused!(
            #[repr(C)]
            struct State {
                a: u8,
                b: u64,
                c: u8,
            }
        ));
        assert!(!is_refused!(
            #[repr(align(64))]
            struct State {
                a: u8,
            }
        ));
        assert!(!is_refused!(
            struct State {
                a: u8,
                #[serde(with = "serde_bytes")]
                b: Vec<u8>,
            }
        ));
        assert!(!is_refused!(
            struct State {
                a: u8,
                #[serde(default, skip_serializing_if = "Vec::is_empty")]
                b: Vec<u8>,
            }
        ));
        assert!(!is_refused!(
            struct State {
                a: u8,
                #[serde(flatten)]
                b: BTreeMap<String, u8>,
            }
        ));
        assert!(!is_refused!(
            struct State {
                a: u8,
                #[serde(skip)]
                b: PhantomData<u64>,
            }
        ));
        assert!(!is_refused!(
            struct State {
                a: core::cell::RefCell<Inner>,
            }
            struct Inner {
                a: u64,
            }
        ));
    }

    #[test]
    fn field_that_a_conversion_rebuilds_is_accepted() {
        #[derive(Default, Serialize, Deserialize)]
        #[serde(from = "Stored")]
        struct State {
            names: Vec<String>,
            #[serde(skip)]
            count: usize,
        }

        #[derive(Deserialize)]
        struct Stored {
            names: Vec<String>,
        }

        impl From<Stored> for State {
            fn from(Stored { names }: Stored) -> Self {
                Self { count: names.len(), names }
            }
        }
        assert_eq!(refuse_skipped_fields::<State>("", None), Ok(()));
    }
}
