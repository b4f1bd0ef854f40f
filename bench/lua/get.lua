-- Reads random files among the `files` that are numbered from `first`. With `count`, reads that many, evenly
-- spaced, and checks each size. Otherwise, `range` reads only that many bytes at a random offset, and `status`
-- checks each response's status and size.
local common = require("common")

function init(args)
  local settings = common.settings(args)
  local first, files, count = settings.first or 0, settings.files, settings.count

  if count then
    common.drive(settings, function(n)
      return settings.head("GET", first + math.floor(n * files / count)) .. "\r\n"
    end, function(status, body)
      common.require_success(status, body)
      if #body ~= settings.size then common.fail("a body has " .. #body .. " bytes, not " .. settings.size) end
    end)
  else
    -- With the same seed, all threads would read the same file at the same time.
    math.randomseed(settings.seed * settings.connections + thread_number)
    local function check(status, body)
      if status ~= settings.status or #body ~= (settings.range or settings.size) then
        common.fail("status " .. status .. " with " .. #body .. " bytes: " .. body:sub(1, 300))
      end
    end
    common.drive(settings, function()
      local head = settings.head("GET", first + math.random(0, files - 1))
      if not settings.range then return head .. "\r\n" end
      local offset = math.random(0, settings.size - settings.range)
      return head .. string.format("Range: bytes=%d-%d\r\n\r\n", offset, offset + settings.range - 1)
    end, settings.status and check)
  end
end
