-- Returns the results of every function that takes a pattern, each as a string. That of `match` is first.

local text, pattern, template, position = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])

local function show(...)
  local values = { ... }
  for at = 1, select('#', ...) do
    local value = values[at]
    values[at] = type(value) == 'string' and #value .. ':' .. value or tostring(value)
  end
  return table.concat(values, ' ')
end

-- The words of errors differ.
local function result(ok, ...) return ok and show(...) or 'error' end

local function all_matches()
  local found, next_match = {}, string.gmatch(text, pattern)
  repeat
    found[#found + 1] = show(next_match())
  until found[#found] == '' or #found == 16
  return table.concat(found, ',')
end

-- The limits on replacements keep the results short.
return {
  result(pcall(string.match, text, pattern)),
  result(pcall(string.match, text, pattern, position)),
  result(pcall(string.find, text, pattern, position)),
  result(pcall(string.find, text, pattern, position, true)),
  result(pcall(all_matches)),
  result(pcall(string.gsub, text, pattern, '-')),
  result(pcall(string.gsub, text, pattern, template, position)),
  result(pcall(string.gsub, text, pattern, show, 16)),
  result(pcall(string.gsub, text, pattern, { a = template, b = false, c = {}, [1] = 1.5 }, 16)),
}
