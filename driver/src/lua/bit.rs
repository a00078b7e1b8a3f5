//! The Lua library `bit`: bitwise operations that treat numbers as signed 32-bit integers.

use mlua::{Lua, Result, Table, Variadic};

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

/// Implements `bit.tohex`. A negative `width` selects uppercase digits.
fn tohex(_: &Lua, (number, width): (f64, Option<f64>)) -> Result<String> {
    let width = width.map_or(8, bits);
    let digits = format!("{:08x}", bits(number)).split_off(8 - width.unsigned_abs().min(8) as usize);
    Ok(if width < 0 { digits.to_uppercase() } else { digits })
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let unary = |op: fn(i32) -> i32| lua.create_function(move |_, x| Ok(op(bits(x))));
    let shift =
        |op: fn(i32, u32) -> i32| lua.create_function(move |_, (x, by)| Ok(op(bits(x), bits(by) as u32)));
    let fold = |op: fn(i32, i32) -> i32| {
        lua.create_function(move |_, (x, more): (f64, Variadic<f64>)| {
            Ok(more.into_iter().map(bits).fold(bits(x), op))
        })
    };
    lua.create_table_from([
        ("arshift", shift(i32::wrapping_shr)?),
        ("band", fold(|x, y| x & y)?),
        ("bnot", unary(|x| !x)?),
        ("bor", fold(|x, y| x | y)?),
        ("bswap", unary(i32::swap_bytes)?),
        ("bxor", fold(|x, y| x ^ y)?),
        ("lshift", shift(i32::wrapping_shl)?),
        ("rol", shift(i32::rotate_left)?),
        ("ror", shift(i32::rotate_right)?),
        ("rshift", shift(|x, by| (x as u32).wrapping_shr(by) as i32)?),
        ("tobit", unary(|x| x)?),
        ("tohex", lua.create_function(tohex)?),
    ])
}
