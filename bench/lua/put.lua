-- Writes new files, numbered from `first`, with the contents that contents.py describes. The threads take
-- the numbers in turn.
local common = require("common")
local ffi = require("ffi")
local spread = require("spread")

ffi.cdef [[
  int fileno(void *);
  const char *mmap(void *, size_t, int, int, int, long);
]]
local PROT_READ, MAP_SHARED, MAP_POPULATE = 1, 1, 0x8000

function init(args)
  local settings = common.settings(args)
  local size = settings.size
  -- Reading the pool into every thread would delay each run.
  local file = assert(io.open(settings.pool, "rb"))
  local pool = ffi.C.mmap(nil, settings.pool_bytes, PROT_READ, MAP_SHARED + MAP_POPULATE, ffi.C.fileno(file), 0)
  if ffi.cast("intptr_t", pool) == -1 then common.fail("cannot map " .. settings.pool) end
  file:close()

  -- One string is overwritten for every request; wrk copies it before the next call. A new string of
  -- several megabytes each time would take a large share of the CPU from the server.
  local text = settings.head("PUT", 0)
    .. "Content-Type: application/octet-stream\r\nContent-Length: " .. size .. "\r\n\r\n" .. ffi.string(pool, size)

  -- The number is reduced first, because a product above 2^53 would make the remainder inexact.
  local windows = settings.pool_bytes - size - 1

  common.drive(settings, function(n)
    local number = settings.first + n * spread.threads + thread_number
    local head, stamp = settings.head("PUT", number), string.format("%09d", number)
    local bytes = ffi.cast("char *", text)
    local body = bytes + (#text - size)
    ffi.copy(bytes, head, #head)
    ffi.copy(body, pool + number % windows * size % windows, size)
    for offset = 0, size - #stamp, settings.stamp_interval do
      ffi.copy(body + offset, stamp, #stamp)
    end
    return text
  end, common.require_success)
end
