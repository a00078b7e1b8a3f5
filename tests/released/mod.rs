//! The macros with which the files that `.ci/old_paths.py` writes check, at compile time, that the released
//! public API still exists. Square brackets hold generic parameters with their released bounds, so a check also
//! fails if a bound becomes stricter. No function here is ever called or instantiated.

/// Stands for a value of any type.
pub const fn any<T>() -> T {
    panic!("nothing here runs")
}

/// Checks that a struct can still be destructured and built with exactly these fields. Adding a field makes the
/// check fail to compile.
macro_rules! literal {
    ($([$($generics:tt)*])? $name:ident $(<$($of:tt),*>)?: $($fields:tt)?) => {
        const _: () = {
            fn of<$($($generics)*)?>($name $($fields)?: $name<$($($of),*)?>) {
                let _: $name<$($($of),*)?> = $name $($fields)?;
            }
        };
    };
}

/// Checks that each variant of an enum can still be matched and built with exactly these fields. Adding a
/// variant makes the check fail to compile, unless the list ends in `; _` for a non-exhaustive enum.
macro_rules! variants {
    (
        $([$($generics:tt)*])? $name:ident $(<$($of:tt),*>)?:
        $($variant:ident $(($($at:ident),*))? $({$($field:ident),*})?),* $(; $rest:pat)?
    ) => {
        const _: () = {
            fn of<$($($generics)*)?>(value: $name<$($($of),*)?>) {
                let _: $name<$($($of),*)?> = match value {
                    $($name::$variant $(($($at),*))? $({$($field),*})?
                        => $name::$variant $(($($at),*))? $({$($field),*})?,)*
                    $($rest => return,)?
                };
            }
        };
    };
}

/// Checks that the listed public fields can still be read. Use this macro for structs that users cannot
/// construct with a literal.
macro_rules! fields {
    ($([$($generics:tt)*])? $name:ident $(<$($of:tt),*>)?: $($field:tt),*) => {
        const _: () = {
            fn of<$($($generics)*)?>(value: &$name<$($($of),*)?>) { $(let _ = &value.$field;)* }
        };
    };
}

/// Checks that functions still accept these arguments and return these types, and that constants have these types.
/// A call may be followed by `.await`, or by `.last()` for an iterator. `_` stands for a type without a public name.
macro_rules! functions {
    ($([$($generics:tt)*])?: $($calls:tt)*) => {
        const _: () = {
            async fn of<$($($generics)*)?>() { calls! { self: $($calls)* } }
        };
    };
}

/// Like `functions!`, for the methods and constants of a type. The brackets hold the parameters of the type and
/// those of the methods. The tuple after `for` repeats the latter, because an `impl` must use all its parameters.
macro_rules! members {
    ([$($generics:tt)*] for $used:ty, $type:ty: $($calls:tt)*) => {
        const _: () = {
            trait Check<Used> {
                async fn of();
            }
            impl<$($generics)*> Check<$used> for $type {
                async fn of() { calls! { Self: $($calls)* } }
            }
        };
    };
    ([$($generics:tt)*] $type:ty: $($calls:tt)*) => { members! { [$($generics)*] for (), $type: $($calls)* } };
    ($type:ty: $($calls:tt)*) => { members! { [] $type: $($calls)* } };
}

macro_rules! calls {
    ($owner:tt: $(
        $name:ident $(::<$($of:ty),*>)? $(($($argument:ty),*))? $(.$then:tt $(($($nothing:tt)*))?)? $(-> $result:ty)?
    ),*) => {$(
        let _ $(: $result)? = $owner::$name $(::<$($of),*>)? $(($(any::<$argument>()),*))? $(.$then $(($($nothing)*))?)?;
    )*};
}

/// Checks that a user's type can still implement a trait, both with only the required items, which come first, and
/// with the provided items too. The parameters of that type stand for the associated types.
macro_rules! implement {
    (
        [$($generics:tt)*] $trait:path, for $used:ty, where [$($supertraits:tt)*]
        { $($required:tt)* } $($provided:tt)*
    ) => {
        const _: () = {
            struct Least<T>(T);
            struct Most<T>(T);
            impl<$($generics)*> $trait for Least<$used> where Self: $($supertraits)* { $($required)* }
            impl<$($generics)*> $trait for Most<$used> where Self: $($supertraits)* { $($required)* $($provided)* }
        };
    };
}
