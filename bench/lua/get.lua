-- Reads random files among the `files` that are numbered from `first`. With `count`, reads that many, evenly
-- spaced, and checks each size.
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
    common.drive(settings, function()
      return settings.head("GET", first + math.random(0, files - 1)) .. "\r\n"
    end)
  end
end
