-- Spreads the requests of a timed run evenly over several machines. Thread t sends to machine t modulo their
-- number. A connection cannot change its machine, so one that is ahead of the slowest machine pauses instead.
-- Otherwise a machine with local replicas would get more than its share of the reads.
local ffi = require("ffi")
ffi.cdef [[
  typedef struct { long seconds, microseconds; } wall_time;
  int gettimeofday(wall_time *, void *);
  int usleep(unsigned int);
  void *calloc(size_t, size_t);
]]

local spread = {}

-- A machine may lead by one request for each of its connections, and by this share of the slowest one's.
local LEAD_SHARE_MAX = 0.02

local hosts, ports = {}, {}
for host, port in (os.getenv("BENCH_MACHINES") or ""):gmatch("([^,]+):(%d+)") do
  hosts[#hosts + 1], ports[#ports + 1] = host, port
end
spread.is_used = #hosts > 1
spread.threads = tonumber(os.getenv("BENCH_THREADS"))

-- Each thread has its own Lua state, so they share C memory: one request counter for each thread, and then
-- the number of threads that are ready. Each element has one writer.
local counters

local function now_ms()
  local time = ffi.new("wall_time")
  ffi.C.gettimeofday(time, nil)
  return tonumber(time.seconds) * 1000 + tonumber(time.microseconds) / 1000
end

local function sent_to(machine)
  local sent = 0
  for thread = machine, spread.threads - 1, #hosts do sent = sent + counters[thread] end
  return sent
end

-- Runs in wrk's main state, before the thread starts.
function spread.setup(thread, number)
  counters = counters or ffi.cast("double *", ffi.C.calloc(spread.threads + 1, ffi.sizeof("double")))
  thread:set("counters_address", tonumber(ffi.cast("uintptr_t", counters)))
  thread.addr = wrk.lookup(hosts[number % #hosts + 1], ports[number % #hosts + 1])[1]
end

function spread.address(number)
  return hosts[number % #hosts + 1] .. ":" .. ports[number % #hosts + 1]
end

-- Defines wrk's callback `delay`, which precedes each request. This must be the last step of `init`.
function spread.pace(number, connections)
  counters = ffi.cast("double *", counters_address)
  counters[spread.threads] = number + 1
  local started_ms

  function delay()
    -- wrk starts its clock only after the last thread's `init`, and would count earlier requests for free.
    if not started_ms then
      while counters[spread.threads] < spread.threads do ffi.C.usleep(100) end
      started_ms = now_ms()
    end
    local own, least = sent_to(number % #hosts), math.huge
    for machine = 0, #hosts - 1 do least = math.min(least, sent_to(machine)) end
    counters[number] = counters[number] + 1
    local excess = own - least * (1 + LEAD_SHARE_MAX) - connections / #hosts
    return excess > 0 and math.ceil(excess * (now_ms() - started_ms) / own) or 0
  end
end

-- The requests of each thread, including those that were abandoned at the end.
function spread.counts()
  local counts = {}
  for thread = 0, counters and spread.threads - 1 or -1 do counts[thread + 1] = counters[thread] end
  return counts
end

return spread
