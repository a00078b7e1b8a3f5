//! What both `old_paths.rs` check public items with.

use quorate::app::App;
pub use quorate::kv::{KvRestorer as R, KvStore as S, KvView as V};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
pub struct A;

impl App for A {
    const COMMANDS: &'static [quorate::app::Command<Self>] = &[];
}

/// Takes a struct apart and puts it together again. A new field breaks this.
macro_rules! literal {
    ($name:ident $(<$of:ty>)?: $($fields:tt)?) => {
        const _: fn($name $(<$of>)?) = |$name $($fields)?| drop::<$name $(<$of>)?>($name $($fields)?);
    };
}

/// The same for each variant of an enum. A new variant breaks this too, unless the enum is open (`; _`).
macro_rules! variants {
    ($name:ident $(<$of:ty>)?: $($variant:ident $(($($at:ident),*))? $({$($field:ident),*})?),* $(; $rest:pat)?) => {
        const _: fn($name $(<$of>)?) = |value| drop::<$name $(<$of>)?>(match value {
            $($name::$variant $(($($at),*))? $({$($field),*})? => $name::$variant $(($($at),*))? $({$($field),*})?,)*
            $($rest => return,)?
        });
    };
}

/// Reads the public fields of a struct that users cannot write.
macro_rules! fields {
    ($type:ty: $($field:tt),*) => {
        const _: fn(&$type) = |value| { $(let _ = &value.$field;)* };
    };
}

/// Names methods and associated constants.
macro_rules! members {
    ($type:ty: $($member:ident),*) => {
        const _: fn() = || { $(let _ = <$type>::$member;)* };
    };
}

/// Names the methods and constants of a trait, and then its types.
macro_rules! trait_items {
    ($trait:path: $($member:ident),*; $($type:ident),*) => {
        const _: () = {
            fn of<T: $trait>($(_: &T::$type),*) { $(let _ = T::$member;)* }
        };
    };
}
