-- Writes new files, numbered from `first`, with the contents that contents.py describes.
local common = require("common")
local ffi = require("ffi")

function init(args)
  local settings = common.settings(args)
  local size = settings.size
  local file = assert(io.open(settings.pool, "rb"))
  local pool = file:read(settings.pool_bytes)
  file:close()

  -- One string is overwritten for every request; wrk copies it before the next call. A new string of
  -- several megabytes each time would take a large share of the CPU from the server.
  local head = "PUT " .. settings.prefix
  local text = head .. common.path(0) .. settings.query .. " HTTP/1.1\r\n" .. settings.headers
    .. "Content-Type: application/octet-stream\r\nContent-Length: " .. size .. "\r\n\r\n" .. pool:sub(1, size)

  common.drive(settings, function(n)
    local number = settings.first + n
    local path, stamp = common.path(number), string.format("%09d", number)
    local bytes = ffi.cast("char *", text)
    local body = bytes + (#text - size)
    ffi.copy(bytes + #head, path, #path)
    ffi.copy(body, ffi.cast("const char *", pool) + number * size % (#pool - size - 1), size)
    for offset = 0, size - #stamp, settings.stamp_interval do
      ffi.copy(body + offset, stamp, #stamp)
    end
    return text
  end, common.require_success)
end
