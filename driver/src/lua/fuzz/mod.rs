//! Fuzz targets for the Lua libraries that parse strings from scripts. Each target runs a script from this
//! directory in the sandbox, as a client's `EVAL` would: `patterns.lua`, `cmsgpack.lua` or `struct.lua`.

use std::time::Duration;

use bytes::Bytes;
use mlua::{Function, LuaOptions, StdLib};
use quorate::redis::resp::Value;
use quorate::replica::redis::StopFlag;
use quorate::script::{Abort, Host, Interpreter, Script};

use super::Lua;
use super::cmsgpack::MAX_RESULTS;
use super::values::MAX_DEPTH;

/// A checking script: a unique number that is used in place of its SHA-1, and its source code.
type Check = (u8, &'static str);

const PATTERNS: Check = (1, include_str!("patterns.lua"));
const CMSGPACK: Check = (2, include_str!("cmsgpack.lua"));
const STRUCT: Check = (3, include_str!("struct.lua"));

/// A time limit that no check with bounded work reaches, even on a busy machine.
const AMPLE: Duration = Duration::from_secs(20);

/// The time limit for a pattern search that could otherwise backtrack for years.
const SHORT: Duration = Duration::from_millis(2);

/// The maximum number of backtracking attempts for which a search is also run on Lua's own matcher, which
/// cannot be interrupted.
const MOST_TRIES: f64 = 200_000.0;

thread_local! {
    /// The script [`PATTERNS`], compiled in a Lua VM with the original C string library, as the reference
    /// implementation.
    static REFERENCE: (Function, mlua::Lua) = {
        let lua = mlua::Lua::new_with(StdLib::TABLE | StdLib::STRING, LuaOptions::new()).expect("a Lua");
        (lua.load(format!("local ARGV = {{...}} {}", PATTERNS.1)).into_function().expect("a script"), lua)
    };
}

/// Fuzzes pattern search and replacement. The first byte of `data` gives a start position, and the following
/// lines are the pattern, the replacement and the text.
///
/// # Panics
/// Panics if a result differs from that of Lua's own matcher.
pub fn lua_patterns(data: &[u8]) {
    let Some((position, rest)) = data.split_first() else { return };
    let [pattern, template, text] = lines(rest);
    let position = (position.cast_signed() / 4).to_string();
    let arguments = [text, pattern, template, position.as_bytes()];
    // Skip the comparison with Lua's matcher if the search could take too long, or if the pattern contains a
    // NUL byte, which Lua 5.1 treats as the end of the pattern.
    if tries(pattern, text) > MOST_TRIES || pattern.contains(&0) {
        // If the time limit fails to stop the search, the fuzzer's own timeout reports it.
        let _ = run(PATTERNS, &arguments, SHORT);
        return;
    }
    let ours = match run(PATTERNS, &arguments, AMPLE) {
        Ok(Value::Array(results)) => results,
        other => panic!("the script fails: {other:?}"),
    };
    let ours: Vec<_> =
        ours.iter().map(|it| it.text().expect("a string").escape_ascii().to_string()).collect();
    let theirs: Vec<_> = REFERENCE.with(|(function, lua)| {
        let [a, b, c, d] = arguments.map(|it| lua.create_string(it).expect("a string"));
        let results: Vec<mlua::LuaString> = function.call((a, b, c, d)).expect("the script runs");
        results.iter().map(|it| it.as_bytes().escape_ascii().to_string()).collect()
    });
    if ours[0] == "error" {
        // Lua's matcher reports a malformed pattern only when the search reaches the malformed part, so it may
        // return nil instead. It can never return a match, because a match reaches every part.
        assert!(matches!(&*theirs[0], "error" | "nil"), "a valid pattern is refused: {theirs:?}");
    } else {
        assert_eq!(ours, theirs, "ours differ from those of C");
    }
}

/// Returns an upper bound on the backtracking attempts of a search: the number of ways to divide `text` among
/// the start offset and the pattern's repetitions.
fn tries(pattern: &[u8], text: &[u8]) -> f64 {
    let choices = 1 + pattern.iter().filter(|byte| b"*+-?".contains(byte)).count();
    (1..=choices).map(|nth| (text.len() + nth) as f64 / nth as f64).product()
}

/// Unpacks `data` as MessagePack, and packs the values again.
///
/// # Panics
/// Panics if a check in `cmsgpack.lua` fails, or if the script hits a limit that `data` is too small to reach.
pub fn lua_cmsgpack(data: &[u8]) {
    let tables = data.iter().filter(|byte| matches!(byte, 0x81..=0x9f | 0xdc..=0xdf)).count();
    match run(CMSGPACK, &[data], AMPLE) {
        Err(Abort::Limit) => assert!(tables > MAX_DEPTH || data.len() > MAX_RESULTS),
        result => assert_eq!(result, Ok(Value::Null)),
    }
}

/// Fuzzes `struct.unpack` and `struct.pack`. The lines of `data` are a format, a start position and the bytes
/// to unpack.
///
/// # Panics
/// Panics if a check in `struct.lua` fails, or if the script hits a limit.
pub fn lua_struct(data: &[u8]) {
    assert_eq!(run(STRUCT, &lines(data), AMPLE), Ok(Value::Null));
}

/// Splits `data` into its first line, its second line and the remainder.
fn lines(data: &[u8]) -> [&[u8]; 3] {
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    [(); 3].map(|()| lines.next().unwrap_or_default())
}

fn run((id, body): Check, arguments: &[&[u8]], limit: Duration) -> Result<Value, Abort> {
    let arguments: Vec<_> = arguments.iter().copied().map(Bytes::copy_from_slice).collect();
    let (mut lua, mut reply) = (Lua::new(limit, Some((StopFlag::default(), 128 << 20))), Vec::new());
    lua.begin();
    lua.run(Script::new(&[id; 20], body.as_bytes()), &[], &arguments, &mut NoStore, &mut reply)?;
    Ok(Value::parse(&reply.into()).expect("a whole reply"))
}

struct NoStore;

impl Host for NoStore {
    fn call(&mut self, _: &[Bytes], _: &mut Vec<u8>) -> Result<(), Abort> {
        unreachable!("no check calls a command")
    }

    fn may_call(&self, _: &[Bytes]) -> Option<bool> {
        None
    }
}
