//! The settings of `cjson`. They are reset for every script, because the next script may run on another leader
//! that never saw the change.

use std::cell::Cell;
use std::ops::RangeInclusive;

use mlua::{IntoLua, Lua, MultiValue, Result, Table, Value};

use crate::lua::fail;
use crate::lua::values::MAX_DEPTH;

#[derive(Clone, Copy)]
pub(super) enum Setting {
    /// Whether a sparse array is encoded as an object instead of causing an error.
    ConvertsSparse,
    /// An array is sparse if its highest index exceeds its number of values times this ratio. With 0, no array
    /// is sparse.
    SparseRatio,
    /// An array whose highest index is at most this value is never considered sparse.
    SparseSafe,
    EncodeDepth,
    DecodeDepth,
    /// The number of significant digits with which numbers are encoded.
    Precision,
    /// How NaN and infinities are encoded: [`OFF`] raises an error, [`ON`] writes them as they are, and the
    /// third choice writes `null`.
    EncodesInvalid,
    /// Whether the decoder accepts NaN, infinities and hexadecimal numbers.
    DecodesInvalid,
    /// The value of `encode_keep_buffer`, which is stored but has no effect.
    KeepsBuffer,
}

pub(super) const OFF: usize = 0;
pub(super) const ON: usize = 1;
const MOST: usize = i32::MAX as usize;

enum Kind {
    Number(RangeInclusive<usize>),
    /// A keyword from this list, stored as its index in the list. `false` and `true` stand for the first two
    /// keywords.
    Choice(&'static [&'static str]),
}

const SWITCH: Kind = Kind::Choice(&["off", "on"]);

/// The configuration functions of `cjson`, each with the settings that its arguments correspond to. A call
/// changes the settings whose arguments are given, and returns the values of all its settings.
const FUNCTIONS: &[(&str, &[(Setting, Kind)])] = &[
    (
        "encode_sparse_array",
        &[
            (Setting::ConvertsSparse, SWITCH),
            (Setting::SparseRatio, Kind::Number(0..=MOST)),
            (Setting::SparseSafe, Kind::Number(0..=MOST)),
        ],
    ),
    ("encode_max_depth", &[(Setting::EncodeDepth, Kind::Number(1..=MOST))]),
    ("decode_max_depth", &[(Setting::DecodeDepth, Kind::Number(1..=MOST))]),
    ("encode_number_precision", &[(Setting::Precision, Kind::Number(1..=14))]),
    ("encode_invalid_numbers", &[(Setting::EncodesInvalid, Kind::Choice(&["off", "on", "null"]))]),
    ("decode_invalid_numbers", &[(Setting::DecodesInvalid, SWITCH)]),
    ("encode_keep_buffer", &[(Setting::KeepsBuffer, SWITCH)]),
];

/// The default values, in the order of the variants of [`Setting`].
const DEFAULTS: [usize; 9] = [OFF, 2, 10, MAX_DEPTH, MAX_DEPTH, 14, OFF, ON, ON];

thread_local! {
    static VALUES: Cell<[usize; 9]> = const { Cell::new(DEFAULTS) };
}

/// Restores the default settings. Called before each script.
pub(in crate::lua) fn reset() {
    VALUES.set(DEFAULTS);
}

impl Setting {
    pub(super) fn get(self) -> usize {
        VALUES.get()[self as usize]
    }

    fn set(self, value: usize) {
        let mut all = VALUES.get();
        all[self as usize] = value;
        VALUES.set(all);
    }
}

impl Kind {
    /// Parses a Lua argument as a setting of this kind. The error describes what was expected.
    fn parse(&self, lua: &Lua, value: &Value) -> std::result::Result<usize, String> {
        match (self, value) {
            (Self::Number(range), _) => (lua.convert(value).ok().filter(|it| range.contains(it)))
                .ok_or_else(|| format!("integer between {} and {}", range.start(), range.end())),
            (Self::Choice(_), Value::Boolean(is_on)) => Ok((*is_on).into()),
            (Self::Choice(words), _) => {
                (words.iter().position(|word| value.as_string().is_some_and(|it| it == word)))
                    .ok_or_else(|| format!("a boolean, or one of {}", words.join(", ")))
            }
        }
    }

    fn show(&self, lua: &Lua, value: usize) -> Result<Value> {
        match self {
            Self::Number(_) => value.into_lua(lua),
            Self::Choice(_) if value <= ON => Ok(Value::Boolean(value == ON)),
            Self::Choice(words) => words[value].into_lua(lua),
        }
    }
}

pub(super) fn add_to(lua: &Lua, library: &Table) -> Result<()> {
    FUNCTIONS.iter().try_for_each(|&(name, settings)| {
        let function = move |lua: &Lua, given: MultiValue| {
            for ((setting, kind), (value, at)) in settings.iter().zip(given.iter().zip(1..)) {
                if !value.is_nil() {
                    let refuse = |what| fail(format!("bad argument #{at} to '{name}' (expected {what})"));
                    setting.set(kind.parse(lua, value).or_else(refuse)?);
                }
            }
            settings
                .iter()
                .map(|(setting, kind)| kind.show(lua, setting.get()))
                .collect::<Result<MultiValue>>()
        };
        library.set(name, lua.create_function(function)?)
    })
}
