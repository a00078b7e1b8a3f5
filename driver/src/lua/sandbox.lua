-- What scripts see. All users share one VM, so nothing that a script can reach may keep a change.
-- Returns the functions that compile a script, run it, and load it as a library.

local native = ...
local check, line, text_of = native.check, native.line, native.text_of
local error, pcall, rawget, select, type, xpcall = error, pcall, rawget, select, type, xpcall

-- mlua panics if it holds 8,000 values at once, so none of its functions may get so many.
local MAX_VALUES = 7600
-- A table with holes can have any length, and C would walk all of it. A step has time for so much.
local MAX_LENGTH = 2 ^ 21
local READ_ONLY = 'Attempt to modify a readonly table'

local function bounded(f)
  return function(...)
    if select('#', ...) > MAX_VALUES then native.meet_limit() end
    return f(...)
  end
end

local function copy(from, to, wrap)
  for name, value in pairs(from) do
    to[name] = wrap and type(value) == 'function' and wrap(value) or value
  end
  return to
end

local frozen = {}
local function freeze(library)
  local function refuse() error(READ_ONLY, 2) end
  local meta = { __index = library, __newindex = refuse, __metatable = false }
  local proxy = setmetatable({}, meta)
  frozen[proxy] = library
  return proxy, meta
end

local function writable(t)
  if frozen[t] then error(READ_ONLY, 0) end
  if type(t) == 'table' and #t > MAX_LENGTH then
    if #t > 32 * MAX_LENGTH then error('the table is too long', 0) end
    native.check_long()
  end
  return t
end

-- Errors

-- The hook fails only now and then, so whatever catches errors checks again.
local function caught(ok, ...)
  if ok then return ok, ... end
  local failure = text_of((...))
  if type(failure) == 'table' and type(rawget(failure, 'err')) == 'string' then
    failure = rawget(failure, 'err')
  end
  return false, failure
end

local function handled(handler, ok, ...)
  if ok then return ok, ... end
  local _, result = pcall(handler, text_of((...)))
  return false, text_of(result)
end

-- After an error of the hook, no hook runs in here. So this calls no code of a script.
local function describe(failure)
  local is_alive, failure = pcall(text_of, failure)
  if not is_alive then return nil end
  if type(failure) ~= 'table' then return { 'ERR ' .. tostring(failure), line() } end
  local text = rawget(failure, 'err')
  return { type(text) == 'string' and text or 'ERR unknown error', line() }
end

-- The standard library

local match_from, resume = native.string.match_from, coroutine.resume
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
copy(native.string, string)
string.dump, string.match_from = nil, nil

function string.gmatch(text, pattern)
  local from = 0
  local function found(next_from, ...)
    from = next_from or from
    return ...
  end
  return function() return found(match_from(text, pattern, from)) end
end
string.gfind = string.gmatch

-- C takes a microsecond to print a number, and no hook runs meanwhile.
local PIECE = 1024
function table.concat(t, separator, first, last)
  local from, to = tonumber(first or 1), tonumber(last or type(t) == 'table' and #t)
  if from and to and to - from >= PIECE then
    local pieces = {}
    for at = from - from % 1, to, PIECE do
      check()
      pieces[#pieces + 1] = concat(t, separator, at, math.min(at + PIECE - 1, to))
    end
    t, first, last = pieces, nil, nil
  end
  local text = concat(t, separator, first, last)
  native.note_string(#text)
  return text
end

-- C copies the pattern, and the text of %q, byte by byte. A number may have 400 digits.
local format, find = string.format, string.find
function string.format(pattern, ...)
  local count = select('#', ...)
  local is_long = count > 64
  if type(pattern) == 'string' and not is_long then
    is_long = #pattern > 65536
    for at = 1, count do
      local value = select(at, ...)
      is_long = is_long or type(value) == 'string' and #value > 65536 and find(pattern, 'q', 1, true)
    end
  end
  if is_long then native.check_long() end
  return (format(pattern, ...))
end

function table.insert(t, ...)
  local count = select('#', ...)
  if count == 1 and not frozen[t] then return insert(t, ...) end
  if count == 2 then
    local at = tonumber((...))
    if at and not (at >= -MAX_LENGTH and at < 2 ^ 31) then error('position out of bounds', 2) end
  end
  return insert(writable(t), ...)
end

function table.remove(t, ...) return remove(writable(t), ...) end

local function less(a, b) return a < b end
function table.sort(t, order)
  return sort(writable(t), order and function(a, b) return order(a, b) end or less)
end

-- A function of C that C calls would never meet the hook.
function table.foreach(t, f)
  for key, value in pairs(t) do
    local result = f(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(t, f)
  for at = 1, #t do
    local result = f(at, t[at])
    if result ~= nil then return result end
  end
end

function coroutine.resume(...)
  check()
  return caught(resume(...))
end

-- Each coroutine counts its own instructions.
local function rethrown(ok, ...)
  if not ok then error((...), 0) end
  return ...
end
function coroutine.wrap(f)
  local thread = coroutine.create(f)
  return function(...) return rethrown(coroutine.resume(thread, ...)) end
end

-- The generator is rand48, as in Redis, in two halves of 24 bits. It is shared, so a seed holds only until
-- its script ends.
local floor, high, low, needs_seed = math.floor, 0, 0, true

local function integer(value, at, name)
  value = tonumber(value) or error('bad argument #' .. at .. " to '" .. name .. "' (number expected)", 3)
  return value < 0 and -floor(-value) or floor(value)
end

local function randomseed(seed)
  high, low = floor(seed % 2 ^ 32 / 256), seed % 256 * 65536 + 0x330e
end

function math.randomseed(seed)
  needs_seed = true
  randomseed(integer(seed, 1, 'randomseed'))
end

function math.random(first, last)
  local product = low * 0xece66d + 11
  high, low = (high * 0xece66d + low * 0x5de + floor(product / 2 ^ 24)) % 2 ^ 24, product % 2 ^ 24
  local share = (high * 128 + floor(low / 2 ^ 17)) % 0x7fffffff / 0x7fffffff
  if first == nil then return share end
  local at = last == nil and 1 or 2
  first, last = at == 1 and 1 or integer(first, 1, 'random'), integer(last or first, at, 'random')
  if last < first then error('bad argument #' .. at .. " to 'random' (interval is empty)", 2) end
  return floor(share * (last - first + 1)) + first
end

-- Redis

local command, listed_command = native.redis.command, native.redis.listed_command
local redis = copy(native.redis, {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = '7.4.0', REDIS_VERSION_NUM = 0x070400,
}, bounded)
redis.command, redis.listed_command = nil, nil

local function long_command(...) return listed_command({ ... }, select('#', ...)) end

function redis.call(...)
  local reply, failed = (select('#', ...) > MAX_VALUES and long_command or command)(...)
  if failed then error(reply) end
  return reply
end

function redis.pcall(...) return ((select('#', ...) > MAX_VALUES and long_command or command)(...)) end

function redis.replicate_commands() return true end

function redis.set_repl(targets)
  if targets ~= redis.REPL_ALL then error({ err = 'ERR every write is replicated: only REPL_ALL is possible' }) end
end

function redis.log(level, text)
  if type(level) ~= 'number' or text == nil then error({ err = 'ERR redis.log() takes a level and a text' }) end
end

local function is_one_string(...) return select('#', ...) == 1 and type((...)) == 'string' end

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then error({ err = 'ERR wrong number of arguments' }) end
  return (native.redis.sha1hex(...))
end

function redis.status_reply(...)
  if not is_one_string(...) then return { err = 'ERR wrong number or type of arguments' } end
  return { ok = (...) }
end

function redis.error_reply(...)
  if not is_one_string(...) then return { err = 'ERR wrong number or type of arguments' } end
  local text = (...):gsub('^%-', '')
  return { err = text:find(' ', 1, true) and text or 'ERR ' .. text }
end

-- Globals

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo, getmetatable = getmetatable,
  ipairs = ipairs, rawequal = rawequal, select = select, tonumber = tonumber, tostring = tostring, type = type,
  coroutine = freeze(coroutine), math = freeze(math), string = freeze(string), table = freeze(table),
  os = freeze({ clock = bounded(native.clock) }), redis = freeze(redis),
}
for _, name in ipairs({ 'bit', 'cjson', 'cmsgpack', 'struct' }) do
  globals[name] = freeze(copy(native[name], {}, bounded))
end
local environment, visible = freeze(globals)
visible.__metatable = freeze({})
globals._G, globals.server = environment, globals.redis
getmetatable('').__metatable = freeze({ __index = globals.string })

function globals.pcall(...) return caught(pcall(...)) end
function globals.xpcall(f, handler) return handled(handler, pcall(f)) end
function globals.setmetatable(t, meta) return setmetatable(writable(t), meta) end
-- The iterator must not hand out the table behind a frozen one.
function globals.next(t, key) return next(frozen[t] or t, key) end
function globals.pairs(t)
  if frozen[t] then return globals.next, t end
  return pairs(t)
end
function globals.rawget(t, key) return rawget(frozen[t] or t, key) end
function globals.rawset(t, key, value) return rawset(writable(t), key, value) end

function globals.collectgarbage(option)
  check()
  return (option == nil or option == 'collect' or option == 'count') and collectgarbage(option) or 0
end

-- C counts the results in an int, which must not overflow.
function globals.unpack(t, first, last)
  -- Each argument takes the place of a result.
  if first == nil and last == nil then return unpack(t) end
  first, last = first or 1, last or type(t) == 'table' and #t or 0
  if not (math.abs(first) < 2 ^ 29 and math.abs(last) < 2 ^ 29) then error('too many results to unpack', 2) end
  return unpack(t, first, last)
end

-- Bytecode is a way to any memory. Some texts take quadratic time, so the compiler gets small pieces.
local function compile(text, name)
  if string.byte(text) == 27 then return nil, 'bytecode is not accepted' end
  local given = 0
  local compiled, failure = load(function()
    check()
    given = given + 256
    return string.sub(text, given - 255, given)
  end, name)
  if not compiled then return nil, text_of(failure) end
  return setfenv(compiled, environment)
end

function globals.loadstring(text) return compile(text, '=(loadstring)') end

function globals.load(reader)
  local pieces = {}
  for piece in reader do
    if piece == '' then break end
    pieces[#pieces + 1] = piece
  end
  return compile(table.concat(pieces), '=(load)')
end

local function strict(names)
  return setmetatable(names, {
    __index = function(_, name)
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
  })
end
strict(globals)

local function run_with(names, script)
  visible.__index = names
  return xpcall(script, describe)
end

local function run(script, keys, arguments, is_function)
  if needs_seed then
    randomseed(native.seed())
    needs_seed = false
  end
  if is_function then
    globals.KEYS, globals.ARGV = nil, nil
    return run_with(globals, function() return (script(keys, arguments)) end)
  end
  globals.KEYS, globals.ARGV = keys, arguments
  return run_with(globals, script)
end

return compile, run, native.libraries(redis, freeze, strict, run_with, native.flag_names)
