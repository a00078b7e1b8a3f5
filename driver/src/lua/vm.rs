//! A sandboxed Lua VM, with a cache of the scripts and function libraries that it has compiled.

use std::collections::BTreeMap;

use bytes::Bytes;
use mlua::{Function, Lua, LuaOptions, RegistryKey, Result, StdLib, Table, Value};
use quorate::redis::resp::write;
use quorate::script::{self, Abort, Script};

use super::{bit, budget, cause, cjson, cmsgpack, redis, strings, structs, values};

/// A VM is discarded and recreated once it caches more than `MAX_SCRIPTS` scripts and libraries, or uses more
/// than `MAX_KEPT` bytes.
const MAX_SCRIPTS: usize = 4096;
const MAX_KEPT: usize = 16 << 20;

pub(super) struct Vm {
    scripts: BTreeMap<[u8; 20], RegistryKey>,
    /// The table of functions that each library has registered, keyed by the library's SHA-1.
    libraries: BTreeMap<[u8; 20], RegistryKey>,
    load: Function,
    compile: Function,
    run: Function,
    lua: Lua,
}

impl Vm {
    pub(super) fn new() -> Result<Box<Self>> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let native = lua.create_table_from([
            ("bit", bit::library(&lua)?),
            ("cjson", cjson::library(&lua)?),
            ("cmsgpack", cmsgpack::library(&lua)?),
            ("redis", redis::library(&lua)?),
            ("string", strings::library(&lua)?),
            ("struct", structs::library(&lua)?),
        ])?;
        native.set("check", lua.create_function(|_, ()| budget::check())?)?;
        native.set("meet_limit", lua.create_function(|_, ()| budget::abort::<()>(Abort::Limit))?)?;
        native.set("check_long", lua.create_function(|_, ()| budget::check_long())?)?;
        native.set("clock", lua.create_function(|_, ()| Ok(budget::processor_time().as_secs_f64()))?)?;
        native.set("line", lua.create_function(|lua, ()| Ok(line(lua)))?)?;
        native.set("note_string", lua.create_function(budget::note_string)?)?;
        native.set("text_of", lua.create_function(text_of)?)?;
        native.set("seed", lua.create_function(|_, ()| Ok(crate::os::process::random_u128()? as i32))?)?;
        native.set(
            "libraries",
            lua.load(include_str!("libraries.lua")).set_name("=sandbox").into_function()?,
        )?;
        native.set("flag_names", script::Function::FLAGS)?;
        let (compile, run, load) = lua.load(include_str!("sandbox.lua")).set_name("=sandbox").call(native)?;
        budget::set_hook(&lua, false)?;
        Ok(Box::new(Self { scripts: BTreeMap::new(), libraries: BTreeMap::new(), load, compile, run, lua }))
    }

    pub(super) fn is_bloated(&self) -> bool {
        self.scripts.len() + self.libraries.len() > MAX_SCRIPTS || self.lua.used_memory() > MAX_KEPT
    }

    /// Runs `work` with the script's memory limit in force. The limit is off at other times, because mlua wraps
    /// every operation in a slow protected call while a limit is set.
    fn limited<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.lua.set_memory_limit(
            self.lua.used_memory().saturating_add(budget::memory()).min(isize::MAX as usize),
        )?;
        let result = work();
        self.lua.set_memory_limit(0)?;
        result
    }

    /// Returns the compiled script from the cache, or compiles it. If compilation fails, appends an error reply
    /// to `out` and returns `None`.
    pub(super) fn compiled(&mut self, script: Script<'_>, out: &mut Vec<u8>) -> Result<Option<Function>> {
        if let Some(known) = self.scripts.get(script.sha) {
            return self.lua.registry_value(known);
        }
        let text = self.lua.create_string(script.body)?;
        let (function, error): (Option<Function>, Option<mlua::LuaString>) =
            self.limited(|| self.compile.call((text, "@user_script")))?;
        if let Some(function) = &function {
            self.scripts.insert(*script.sha, self.lua.create_registry_value(function)?);
        } else if let Some(error) = error {
            write::error_bytes(out, &[b"ERR Error compiling script (new function): ", &error.as_bytes()]);
        }
        Ok(function)
    }

    /// Compiles and runs the code of a function library. Returns the table of functions that it has registered,
    /// or an error message.
    fn register(&mut self, library: Script<'_>) -> Result<std::result::Result<Table, String>> {
        let text = self.lua.create_string(library.body)?;
        let chunk = match self
            .limited(|| self.compile.call::<(Option<Function>, Value)>((text, "@user_function")))?
        {
            (Some(chunk), _) => chunk,
            (None, error) => return Ok(Err(format!("ERR Error compiling function: {}", lossy(&error)))),
        };
        match self.limited(|| self.load.call(chunk))? {
            (true, Value::Table(registered)) => {
                self.libraries.insert(*library.sha, self.lua.create_registry_value(&registered)?);
                Ok(Ok(registered))
            }
            (false, Value::Table(failure)) => {
                Ok(Err(format!("ERR Error registering functions: {}", lossy(&failure.raw_get(1)?))))
            }
            _ => budget::abort(Abort::Memory),
        }
    }

    /// Loads a library for `FUNCTION LOAD`. Returns the name, flags and description of each function, or an
    /// error message.
    pub(super) fn load(
        &mut self,
        library: Script<'_>,
    ) -> Result<std::result::Result<Vec<script::Function>, String>> {
        let mut bytes = 0;
        let describe = |row: Result<Table>| {
            let (row, mut function) = (row?, script::Function::default());
            let text =
                |at| row.raw_get(at).map(|it: Option<mlua::LuaString>| it.map(|it| it.as_bytes().to_vec()));
            (function.name, function.flags, function.description) =
                (text(1)?.unwrap_or_default(), row.raw_get(2)?, text(3)?);
            // Count the copied descriptions against the memory limit. In Lua many functions can share one long
            // string, but here each gets its own copy.
            bytes += function.description.as_ref().map_or(0, Vec::len);
            budget::check_with(bytes).map(|()| function)
        };
        match self.register(library)? {
            Ok(registered) => registered.sequence_values().map(describe).collect::<Result<_>>().map(Ok),
            Err(text) => Ok(Err(text)),
        }
    }

    /// Returns the function `name` of `library`, loading the library first if necessary. If loading fails,
    /// appends an error reply to `out` and returns `None`.
    fn registered(
        &mut self,
        library: Script<'_>,
        name: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Function>> {
        let all = match self.libraries.get(library.sha) {
            Some(known) => Some(self.lua.registry_value::<Table>(known)?),
            None => self.register(library)?.inspect_err(|text| write::error(out, text)).ok(),
        };
        all.map(|all| all.raw_get(self.lua.create_string(name)?)).transpose()
    }

    /// Runs a script, or the function `name` of a library, and appends its reply to `out`. Returns `false` if
    /// the code could not be compiled.
    pub(super) fn run(
        &mut self,
        script: Script<'_>,
        name: Option<&[u8]>,
        keys: &[Bytes],
        arguments: &[Bytes],
        out: &mut Vec<u8>,
    ) -> Result<bool> {
        let found = match name {
            Some(name) => self.registered(script, name, out)?,
            None => self.compiled(script, out)?,
        };
        let Some(function) = found else { return Ok(false) };
        budget::relax(&self.lua)?;
        cjson::settings::reset();
        let list = |argv: &[Bytes]| {
            let table = self.lua.create_table_with_capacity(argv.len(), 0)?;
            for (at, word) in argv.iter().enumerate() {
                if at % 256 == 255 {
                    budget::check()?;
                }
                budget::note_string(&self.lua, word.len())?;
                table.raw_set(at + 1, self.lua.create_string(word)?)?;
            }
            Result::Ok(table)
        };
        let call = (function, list(keys)?, list(arguments)?, name.is_some());
        match self.limited(|| self.run.call(call))? {
            (true, value) => values::to_reply(&value, out)?,
            (false, Value::Table(failure)) => {
                // After a tail call Lua does not know the caller's line number. Fall back to line 1 for a
                // one-line script, and to `?` otherwise.
                let unknown = if script.body.trim_ascii_end().contains(&b'\n') { "?" } else { "1" };
                let (text, line): (mlua::LuaString, Option<String>) =
                    (failure.raw_get(1)?, failure.raw_get(2)?);
                let place = format!(
                    " script: {}, on @user_{}:{}.",
                    name.map_or_else(|| script.name(), |name| name.escape_ascii().to_string()),
                    name.map_or("script", |_| "function"),
                    line.as_deref().unwrap_or(unknown)
                );
                write::error_bytes(out, &[values::error_line(&text.as_bytes()), place.as_bytes()]);
            }
            // The error did not pass through the error handler, which happens when Lua is out of memory or
            // stack.
            (false, _) => budget::abort(Abort::Memory)?,
        }
        Ok(true)
    }
}

fn lossy(text: &Value) -> String {
    text.as_string().map(mlua::LuaString::to_string_lossy).unwrap_or_default()
}

/// Returns the line number that the user's script is currently executing, if it can be found on the call stack.
fn line(lua: &Lua) -> Option<usize> {
    let of = |frame: &mlua::debug::Debug<'_>| {
        frame.current_line().filter(|_| frame.source().source.is_some_and(|it| it.starts_with("@user_")))
    };
    (1..16).map_while(|level| lua.inspect_stack(level, of)).flatten().next()
}

/// Converts an error raised by a Rust function into the error string that scripts expect.
fn text_of(lua: &Lua, error: Value) -> Result<Value> {
    budget::check()?;
    // Do not let a script catch an out-of-memory error. The memory limit is lower on the event loop than on a
    // script's own thread, so the result would depend on where the script ran.
    if matches!(&error, Value::String(text) if *text == "not enough memory") {
        return budget::abort(Abort::Memory);
    }
    let Value::Error(error) = error else { return Ok(error) };
    let text = match cause(&error) {
        mlua::Error::MemoryError(_) => budget::abort(Abort::Memory)?,
        mlua::Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    };
    lua.create_string(line(lua).map(|line| format!("user_script:{line}: ")).unwrap_or_default() + &text)
        .map(Value::String)
}
