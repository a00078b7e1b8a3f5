-- What a library of functions sees while it is loaded. Returns the function that loads one.
local redis, freeze, strict, run_with, flag_names = ...

local FLAGS = {}
for at, name in ipairs(flag_names) do FLAGS[name] = 2 ^ (at - 1) end

local NAMED = {
  function_name = { 'string', 'a string' },
  description = { 'string', 'a string' },
  callback = { 'function', 'a function' },
  flags = { 'table', 'a table representing function flags' },
}

local function demand(holds, text)
  if not holds then error({ err = 'ERR ' .. text }) end
end

local function of_table(given)
  demand(type(given) == 'table', 'calling redis.register_function with a single argument is only applicable to Lua '
    .. 'table (representing named arguments).')
  local own = {}
  for key, value in next, given do
    demand(type(key) == 'string', 'named argument key given to redis.register_function is not a string')
    key = key:lower()
    demand(NAMED[key], 'unknown argument given to redis.register_function')
    local what = key .. (key == 'flags' and ' argument' or ' argument given')
    demand(type(value) == NAMED[key][1], what .. ' to redis.register_function must be ' .. NAMED[key][2])
    own[key] = value
  end
  local seen, bits = {}, 0
  for _, flag in ipairs(own.flags or {}) do
    local bit = type(flag) == 'string' and FLAGS[flag:lower()]
    demand(bit, 'unknown flag given')
    bits, seen[bit] = seen[bit] and bits or bits + bit, true
  end
  demand(own.function_name, 'redis.register_function must get a function name argument')
  demand(own.callback, 'redis.register_function must get a callback argument')
  return own.function_name, own.callback, bits, own.description
end

local function of_pair(name, callback)
  demand(type(name) == 'string', 'first argument to redis.register_function must be a string')
  demand(type(callback) == 'function', 'second argument to redis.register_function must be a function')
  return name, callback, 0
end

-- While a library is loaded: its callbacks by name, and a list of name, flags and description.
local registered
local api = {}
for name, value in pairs(redis) do
  if name:find('^LOG_') or name:find('^REDIS_') or name == 'log' then api[name] = value end
end

function api.register_function(...)
  demand(registered, 'redis.register_function can only be called on FUNCTION LOAD command')
  local read = ({ of_table, of_pair })[select('#', ...)]
  demand(read, 'wrong number of arguments to redis.register_function')
  local name, callback, flags, description = read(...)
  demand(name:find('^[%w_]+$'), 'Library names can only contain letters, numbers, or underscores(_) and must be at '
    .. 'least one character long')
  demand(not registered[name], 'Function already exists in the library')
  registered[name], registered[#registered + 1] = callback, { name, flags, description }
end

local globals = strict({ redis = freeze(strict(api)) })
globals.server = globals.redis

return function(library)
  local own = {}
  registered = own
  local ok, failure = run_with(globals, library)
  registered = nil
  return ok, ok and own or failure
end
