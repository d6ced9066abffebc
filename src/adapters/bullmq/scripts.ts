/**
 * The Lua scripts that read and change a BullMQ queue. `KEYS[1]` is the prefix of the queue's keys,
 * and every script returns JSON. Besides BullMQ's own keys, the scripts use these:
 *
 *     move:state     a hash: the queue's random `source` ID, and the flags `paused` and `wrapped`
 *     move:held      a list: the ID of the batch that is on hold, followed by its converted items
 *     move:batch     the batch on hold of the script in the manual of release 0.5.0
 *     move:schedule  the job scheduler on hold of that script
 */

const prelude = `
local call, prefix = redis.call, KEYS[1]
local held, repeats = prefix .. "move:held", prefix .. "repeat"
local sortedSets = { "delayed", "prioritized", "failed", "waiting-children" }

local function readJob(id)
  local key, state, score = prefix .. id, "wait", false
  for _, set in ipairs(sortedSets) do
    score = call("ZSCORE", prefix .. set, id)
    if score then state = set break end
  end
  local isParent = call("EXISTS", key .. ":dependencies", key .. ":processed", key .. ":failed", key .. ":unsuccessful") > 0
  local schedule = call("HGET", key, "rjk")
  local nextAt = schedule and call("ZSCORE", repeats, schedule)
  local isNextRun = nextAt and tonumber(nextAt) == tonumber(string.match(id, ":(%d+)$") or "")
  return { id, state, score, call("HGETALL", key), isParent, isNextRun }
end

local function readSchedule(id)
  local nextAt = call("ZSCORE", repeats, id)
  local job = readJob("repeat:" .. id .. ":" .. string.format("%.0f", tonumber(nextAt or 0)))
  return { id, nextAt, call("HGETALL", repeats .. ":" .. id), job }
end

local readers = { job = readJob, schedule = readSchedule }
`;

/** Returns everything that is unfinished or failed, in the order in which BullMQ would run it. */
const list = `
local ids = {}
for _, name in ipairs({ "wait", "paused", "active" }) do ids[name] = call("LRANGE", prefix .. name, 0, -1) end
for _, name in ipairs(sortedSets) do ids[name] = call("ZRANGE", prefix .. name, 0, -1) end
ids.schedules = call("ZRANGE", repeats, 0, -1)
return cjson.encode({ ids = ids, hasHeld = call("EXISTS", held) == 1 })`;

const describe = `
return cjson.encode({
  isUsed = call("EXISTS", prefix .. "id", repeats, prefix .. "move:state") > 0,
  meta = call("HGETALL", prefix .. "meta"),
  state = call("HGETALL", prefix .. "move:state"),
  scriptBatch = call("GET", prefix .. "move:batch"),
  scriptSchedule = call("GET", prefix .. "move:schedule"),
})`;

/** Arguments: a new source ID, and the flags. Returns the source ID, which never changes. */
const saveState = `
local state = prefix .. "move:state"
call("HSETNX", state, "source", ARGV[1])
call("HSET", state, "paused", ARGV[2], "wrapped", ARGV[3])
return cjson.encode(call("HGET", state, "source"))`;

/**
 * Arguments: "job" or "schedule", a size limit, and IDs. Returns pairs of a digest and an item, for
 * as many IDs as fit in the limit, but at least for one.
 */
const read = `
local items, bytes = {}, 0
for at = 3, #ARGV do
  local json = cjson.encode(readers[ARGV[1]](ARGV[at]))
  bytes = bytes + #json
  if at > 3 and bytes > tonumber(ARGV[2]) then break end
  table.insert(items, '["' .. redis.sha1hex(json) .. '",' .. json .. "]")
end
return "[" .. table.concat(items, ",") .. "]"`;

/**
 * Takes jobs or schedules away from BullMQ, and puts them on hold. Arguments: the batch ID, and for
 * each item its kind, ID, digest, the milliseconds for which its ID stays taken, and its converted
 * form. An item that has changed since it was read is skipped. Returns the positions of the claimed
 * items, or false if another batch is on hold.
 */
const claim = `
if call("EXISTS", held) == 1 then return "false" end

local function removeJob(id, state)
  local removed
  if state == "wait" then
    removed = call("LREM", prefix .. "wait", -1, id) > 0 or call("LREM", prefix .. "paused", -1, id) > 0
  else
    removed = call("ZREM", prefix .. state, id) > 0
  end
  if removed then call("DEL", prefix .. id, prefix .. id .. ":logs") end
  return removed
end

local function removeSchedule(id, job)
  -- A run that has started stays behind. Without its scheduler, it adds no successor.
  if #job[4] > 0 and call("HEXISTS", prefix .. job[1], "processedOn") == 0 then removeJob(job[1], job[2]) end
  call("DEL", repeats .. ":" .. id)
  return call("ZREM", repeats, id) > 0
end

local claimed = {}
for at = 2, #ARGV, 5 do
  local kind, id, digest, takenMs, converted = unpack(ARGV, at, at + 4)
  local item = readers[kind](id)
  if redis.sha1hex(cjson.encode(item)) == digest
    and (kind == "job" and removeJob(id, item[2]) or kind == "schedule" and removeSchedule(id, item[4])) then
    if #claimed == 0 then call("RPUSH", held, ARGV[1]) end
    call("RPUSH", held, converted)
    table.insert(claimed, (at - 2) / 5)
    if takenMs ~= "0" then
      call("HSET", prefix .. id, "name", "moved to rusty-boat")
      call("PEXPIRE", prefix .. id, takenMs)
    end
  end
end
return "[" .. table.concat(claimed, ",") .. "]"`;

const readHeld = `
local parts = call("LRANGE", held, 0, -1)
if #parts == 0 then return "false" end
return '{"id":"' .. parts[1] .. '","items":[' .. table.concat(parts, ",", 2) .. "]}"`;

/** Argument: the ID of a batch that has been committed. */
const release = `
if call("LINDEX", held, 0) == ARGV[1] then call("DEL", held) end
return "true"`;

/**
 * Ends the batch of the earlier script. Arguments: the batch as it was read, and for each job its
 * ID, its former state or "moved", and its score. Jobs that were not moved return to their state.
 */
const undoScriptBatch = `
if call("GET", prefix .. "move:batch") ~= ARGV[1] then return "false" end
local isPaused = call("HEXISTS", prefix .. "meta", "paused") == 1
for at = #ARGV - 2, 2, -3 do
  local id, state, score = unpack(ARGV, at, at + 2)
  if state == "moved" then call("DEL", prefix .. id, prefix .. id .. ":logs")
  elseif state == "paused" and isPaused then call("RPUSH", prefix .. "paused", id)
  elseif state == "paused" or state == "wait" then call("RPUSH", prefix .. "wait", id)
  else call("ZADD", prefix .. state, score, id) end
end
call("DEL", prefix .. "move:batch")
return "true"`;

/**
 * Puts back the job scheduler of the earlier script, unless the application has created it again.
 * Arguments: the scheduler as it was read, its ID, its next run, and its fields.
 */
const undoScriptSchedule = `
if call("GET", prefix .. "move:schedule") ~= ARGV[1] then return "false" end
if call("ZADD", repeats, "NX", ARGV[3], ARGV[2]) == 1 then call("HSET", repeats .. ":" .. ARGV[2], unpack(ARGV, 4)) end
call("DEL", prefix .. "move:schedule")
return "true"`;

const bodies = {
  list,
  describe,
  saveState,
  read,
  claim,
  readHeld,
  release,
  undoScriptBatch,
  undoScriptSchedule,
};

export type ScriptName = keyof typeof bodies;

export const scripts: readonly (readonly [string, string])[] = Object.entries(bodies).map(
  ([name, body]) => [name, prelude + body],
);
