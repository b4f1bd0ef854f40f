-- Writes new files, numbered from `first`, with the contents that contents.py describes. The threads take
-- the numbers in turn.
local common = require("common")
local ffi = require("ffi")
local spread = require("spread")

function init(args)
  local settings = common.settings(args)
  local size = settings.size
  local file = assert(io.open(settings.pool, "rb"))
  local pool = file:read(settings.pool_bytes)
  file:close()

  -- One string is overwritten for every request; wrk copies it before the next call. A new string of
  -- several megabytes each time would take a large share of the CPU from the server.
  local text = settings.head("PUT", 0)
    .. "Content-Type: application/octet-stream\r\nContent-Length: " .. size .. "\r\n\r\n" .. pool:sub(1, size)

  -- The number is reduced first, because a product above 2^53 would make the remainder inexact.
  local windows = #pool - size - 1

  common.drive(settings, function(n)
    local number = settings.first + n * spread.threads + thread_number
    local head, stamp = settings.head("PUT", number), string.format("%09d", number)
    local bytes = ffi.cast("char *", text)
    local body = bytes + (#text - size)
    ffi.copy(bytes, head, #head)
    ffi.copy(body, ffi.cast("const char *", pool) + number % windows * size % windows, size)
    for offset = 0, size - #stamp, settings.stamp_interval do
      ffi.copy(body + offset, stamp, #stamp)
    end
    return text
  end, common.require_success)
end
