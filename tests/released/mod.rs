//! Macros and types with which `tests/old_paths.rs` and `driver/tests/old_paths.rs` check, at compile time,
//! that the released public API still exists.

use quorate::app::App;
pub use quorate::kv::{KvRestorer as R, KvStore as S, KvView as V};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
pub struct A;

impl App for A {
    const COMMANDS: &'static [quorate::app::Command<Self>] = &[];
}

/// Checks that a struct can still be destructured and built with exactly these fields. Adding a field makes the
/// check fail to compile.
macro_rules! literal {
    ($name:ident $(<$of:ty>)?: $($fields:tt)?) => {
        const _: fn($name $(<$of>)?) = |$name $($fields)?| drop::<$name $(<$of>)?>($name $($fields)?);
    };
}

/// Checks that each variant of an enum can still be matched and built with exactly these fields. Adding a
/// variant makes the check fail to compile, unless the list ends in `; _` for a non-exhaustive enum.
macro_rules! variants {
    ($name:ident $(<$of:ty>)?: $($variant:ident $(($($at:ident),*))? $({$($field:ident),*})?),* $(; $rest:pat)?) => {
        const _: fn($name $(<$of>)?) = |value| drop::<$name $(<$of>)?>(match value {
            $($name::$variant $(($($at),*))? $({$($field),*})? => $name::$variant $(($($at),*))? $({$($field),*})?,)*
            $($rest => return,)?
        });
    };
}

/// Checks that the listed public fields can still be read. Use this macro for structs that users cannot
/// construct with a literal.
macro_rules! fields {
    ($type:ty: $($field:tt),*) => {
        const _: fn(&$type) = |value| { $(let _ = &value.$field;)* };
    };
}

/// Checks that a type still has the listed methods and associated constants.
macro_rules! members {
    ($type:ty: $($member:ident),*) => {
        const _: fn() = || { $(let _ = <$type>::$member;)* };
    };
}

/// Checks that a trait still has the listed methods and constants, and the associated types listed after the
/// semicolon.
macro_rules! trait_items {
    ($trait:path: $($member:ident),*; $($type:ident),*) => {
        const _: () = {
            fn of<T: $trait>($(_: &T::$type),*) { $(let _ = T::$member;)* }
        };
    };
}
