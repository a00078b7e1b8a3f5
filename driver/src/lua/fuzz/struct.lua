-- Fails if `struct` breaks a promise for a format, a position and some bytes.

local format, position, bytes = ARGV[1], tonumber(ARGV[2]), ARGV[3]

local function list(ok, ...) return ok and { ... } end

local has_size, size = pcall(struct.size, format)

local elsewhere = list(pcall(struct.unpack, format, bytes, position))
if elsewhere and #elsewhere > 1 and not format:find('c0') then
  assert(elsewhere[#elsewhere] <= #bytes + 1, 'unpack ends behind the bytes')
end

-- The values need not suit their fields.
local is_packed, odd = pcall(struct.pack, format, position, bytes, -(position or 0), 0 / 0, 1 / 0, 2 ^ 64)
assert(not (is_packed and has_size) or #odd == size, 'pack and size differ')

local values = list(pcall(struct.unpack, format, bytes))
if has_size then assert(not values == (#bytes < size), 'unpack and size differ') end
if not values then return end
local behind = table.remove(values)
if has_size then assert(behind == size + 1, 'unpack ends elsewhere than size') end

-- For `c0`, unpack consumes the length that pack would need.
if format:find('c0') then return end
local packed = struct.pack(format, unpack(values))
assert(#packed == behind - 1, 'pack makes another length than unpack has read')
local again, has_wide_integers = { struct.unpack(format, packed) }, format:find('[iIlLT]')
for at, value in ipairs(values) do
  local is_rounded = has_wide_integers and type(value) == 'number' and math.abs(value) >= 2 ^ 53
  local is_same = again[at] == value or (value ~= value and again[at] ~= again[at])
  assert(is_same or is_rounded, 'value ' .. at .. ' comes back as another')
end
