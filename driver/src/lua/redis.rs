//! The functions of Lua's `redis` table that are implemented in Rust. `sandbox.lua` adds the rest.

use std::cell::{Cell, RefCell};

use bytes::{Bytes, BytesMut};
use mlua::{Lua, MultiValue, Result, Table, Value};
use quorate::redis::resp::write;
use quorate::script::{Abort, Host, sha1hex};
use scoped_tls_hkt::scoped_thread_local;

use super::{budget, fail, values};

scoped_thread_local!(static mut HOST: for<'a> &'a mut (dyn Host + 'a));

thread_local! {
    /// Whether the running script has selected RESP3 replies with `redis.setresp(3)`.
    pub(super) static RESP3: Cell<bool> = const { Cell::new(false) };
}

/// Runs `script` with `host` as the executor of its `redis.call` commands.
pub(super) fn serving<T>(host: &mut dyn Host, script: impl FnOnce() -> T) -> T {
    RESP3.set(false);
    HOST.set(host, script)
}

/// Buffers that are reused for each command of a script, to avoid allocations.
#[derive(Default)]
struct Space {
    argv: Vec<Bytes>,
    bytes: BytesMut,
    digits: Vec<u8>,
    reply: Vec<u8>,
}

impl Space {
    /// Converts the Lua arguments of `redis.call` into `argv`. Returns an error message if there are no
    /// arguments, or if an argument is neither a string nor a number.
    fn take(&mut self, arguments: impl IntoIterator<Item = Result<Value>>) -> Result<Option<&'static str>> {
        self.argv.clear();
        self.bytes.reserve(1 << 10);
        let mut total = 0;
        for argument in arguments {
            let argument = argument?;
            match (&argument, values::number(&argument)) {
                (Value::String(text), _) => self.bytes.extend_from_slice(&text.as_bytes()),
                // Adding 0.0 turns -0.0 into 0.0.
                (_, Some(number)) => {
                    self.digits.clear();
                    values::write_number(&mut self.digits, number + 0.0);
                    self.bytes.extend_from_slice(&self.digits);
                }
                _ => return Ok(Some("ERR Lua redis lib command arguments must be strings or integers")),
            }
            total += self.bytes.len();
            self.argv.push(self.bytes.split().freeze());
            if total > budget::memory() {
                return budget::abort(Abort::Memory);
            }
        }
        Ok(self.argv.is_empty().then_some("ERR Please specify at least one argument for this redis lib call"))
    }

    /// Runs a command. Returns its reply as a Lua value, and whether the reply is an error.
    fn command(
        &mut self,
        lua: &Lua,
        arguments: impl IntoIterator<Item = Result<Value>>,
    ) -> Result<(Value, bool)> {
        budget::check()?;
        self.reply.clear();
        self.reply.shrink_to(64 << 10);
        match self.take(arguments)? {
            Some(error) => write::error(&mut self.reply, error),
            None if RESP3.get() => {
                HOST.with(|host| host.call(&self.argv, &mut self.reply)).or_else(budget::abort)?
            }
            None => {
                HOST.with(|host| host.call_for_resp2(&self.argv, &mut self.reply)).or_else(budget::abort)?
            }
        }
        budget::note_string(lua, self.reply.len())?;
        let value = budget::building(lua, self.reply.len(), || values::of_reply(lua, &mut &self.reply[..]))?;
        Ok((value, self.reply.starts_with(b"-")))
    }
}

/// Runs a command whose `count` arguments are passed in a table, because there are too many for mlua to take as
/// function arguments.
fn listed_command(lua: &Lua, (argv, count): (Table, usize)) -> Result<(Value, bool)> {
    Space::default().command(lua, (1..=count).map(|at| argv.raw_get(at)))
}

fn acl_check_cmd(_: &Lua, arguments: MultiValue) -> Result<bool> {
    let mut space = Space::default();
    space.take(arguments.into_iter().map(Ok))?.map_or(Ok(()), fail)?;
    HOST.with(|host| host.may_call(&space.argv))
        .map_or_else(|| fail("Invalid command passed to redis.acl_check_cmd()"), Ok)
}

fn setresp(_: &Lua, version: i64) -> Result<()> {
    if !matches!(version, 2 | 3) {
        return fail("RESP version must be 2 or 3.");
    }
    RESP3.set(version == 3);
    Ok(())
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let space = RefCell::new(Space::default());
    lua.create_table_from([
        (
            "command",
            lua.create_function(move |lua, all: MultiValue| {
                space.borrow_mut().command(lua, all.into_iter().map(Ok))
            })?,
        ),
        ("listed_command", lua.create_function(listed_command)?),
        ("acl_check_cmd", lua.create_function(acl_check_cmd)?),
        ("setresp", lua.create_function(setresp)?),
        (
            "sha1hex",
            lua.create_function(|_, text: mlua::LuaString| {
                budget::check().map(|()| sha1hex(&text.as_bytes()))
            })?,
        ),
    ])
}
