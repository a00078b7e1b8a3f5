-- Fails if `cmsgpack` breaks a promise for the bytes in ARGV[1].

local bytes = ARGV[1]
local is_too_deep = false

-- Equal values have equal texts, whatever the order of their keys.
local function show(value, depth)
  if type(value) == 'string' then return #value .. ':' .. value end
  if value ~= value then return 'nan' end
  if type(value) == 'number' then return string.format('%.17g', value) end
  if type(value) ~= 'table' then return tostring(value) end
  is_too_deep = is_too_deep or depth > 16
  if is_too_deep then return '' end
  local entries = {}
  for key, inner in pairs(value) do
    entries[#entries + 1] = show(key, depth + 1) .. '=' .. show(inner, depth + 1)
  end
  table.sort(entries)
  return '{' .. table.concat(entries, ',') .. '}'
end

local function list(ok, ...) return ok and { n = select('#', ...), ... } end

local values = list(pcall(cmsgpack.unpack, bytes))
if not values or values.n == 0 then return end

local shorter = list(pcall(cmsgpack.unpack, bytes:sub(1, -2)))
assert(not shorter or shorter.n == values.n - 1, 'a value that is cut short is accepted')

local packed, expected = cmsgpack.pack(unpack(values, 1, values.n)), show(values, 0)
-- As in Redis, deeper tables are packed as nil.
if is_too_deep then return end
local again = show(list(true, cmsgpack.unpack(packed)), 0)
assert(again == expected, expected .. ' comes back as ' .. again)
