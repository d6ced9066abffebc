/**
 * The Lua scripts that read and change a BullMQ queue. `KEYS[1]` is the prefix of the queue's keys,
 * and every script returns JSON. Besides BullMQ's own keys, the scripts use these:
 *
 *     move:state     a hash: the queue's random `source` ID, and the flags `paused` and `wrapped`.
 *                    `hasDigests` is missing if release 0.6.0, which wrote no digests, began the move.
 *     move:digests   a hash: for each moved schedule, the digest of its definition at that time
 *     move:held      a list: the ID of the batch that is on hold, followed by its converted items
 */

const prelude = `
local call, prefix = redis.call, KEYS[1]
local held, repeats = prefix .. "move:held", prefix .. "repeat"
local moveState, digests = prefix .. "move:state", prefix .. "move:digests"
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

-- The digest leaves out what changes from run to run, or when the same schedule is created again.
local function digestOfDefinition(id, jobId)
  local parts = {
    call("HMGET", repeats .. ":" .. id, "pattern", "every", "tz", "startDate"),
    call("HMGET", prefix .. jobId, "name", "data"),
  }
  -- The job may be missing, or have invalid options.
  pcall(function()
    local options = cjson.decode(call("HGET", prefix .. jobId, "opts"))
    -- A worker adds these defaults to the jobs of later runs.
    options.attempts, options.priority = options.attempts or 0, options.priority or 0
    for _, name in ipairs({ "attempts", "priority", "removeOnComplete", "removeOnFail" }) do
      table.insert(parts, options[name] or false)
    end
    table.insert(parts, tonumber(options["repeat"].offset) or 0)
  end)
  return redis.sha1hex(cjson.encode(parts))
end

local function readSchedule(reference)
  local id, jobId = unpack(cjson.decode(reference))
  local nextAt = call("ZSCORE", repeats, id)
  local job = jobId and readJob(jobId)
  if not (job and job[6]) then
    job = readJob("repeat:" .. id .. ":" .. string.format("%.0f", tonumber(nextAt or 0)))
  end
  local movedDigest = call("HGET", digests, id)
  local mayBeEdited = call("HEXISTS", moveState, "source") > call("HEXISTS", moveState, "hasDigests")
  if movedDigest then mayBeEdited = movedDigest ~= digestOfDefinition(id, job[1]) end
  return { id, nextAt, call("HGETALL", repeats .. ":" .. id), job, mayBeEdited }
end

local function isLocked(id)
  return call("EXISTS", prefix .. id .. ":lock") == 1
end

local readers = { job = readJob, stalled = readJob, schedule = readSchedule }
`;

/** Returns everything that is unfinished or failed, in the order in which BullMQ would run it. */
const list = `
local ids = {}
for _, name in ipairs({ "wait", "paused", "active" }) do ids[name] = call("LRANGE", prefix .. name, 0, -1) end
for _, name in ipairs(sortedSets) do ids[name] = call("ZRANGE", prefix .. name, 0, -1) end
ids.stalled = {}
for _, id in ipairs(ids.active) do
  if not isLocked(id) then table.insert(ids.stalled, id) end
end
ids.schedules = call("ZRANGE", repeats, 0, -1)
return cjson.encode({ ids = ids, hasHeld = call("EXISTS", held) == 1 })`;

const describe = `
return cjson.encode({
  isUsed = call("EXISTS", prefix .. "id", repeats, moveState) > 0,
  meta = call("HGETALL", prefix .. "meta"),
  state = call("HGETALL", moveState),
  isLimiterActive = call("EXISTS", prefix .. "limiter") > 0,
})`;

/** Arguments: a new source ID, two flags, and the limits. Returns the source ID, which never changes. */
const saveState = `
if call("HSETNX", moveState, "source", ARGV[1]) == 1 then call("HSET", moveState, "hasDigests", 1) end
call("HSET", moveState, "paused", ARGV[2], "wrapped", ARGV[3], "limits", ARGV[4])
return cjson.encode(call("HGET", moveState, "source"))`;

/**
 * Arguments: "job" or "schedule", a size limit, and IDs. Returns pairs of a digest and an item, for
 * as many IDs as fit in the limit, but at least for one. Here and in `claim`, a schedule is
 * identified by a JSON array of its ID and, if known, the ID of its next job.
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
  elseif state == "active" then
    removed = not isLocked(id) and call("LREM", prefix .. "active", -1, id) > 0
  else
    removed = call("ZREM", prefix .. state, id) > 0
  end
  if removed then call("DEL", prefix .. id, prefix .. id .. ":logs") end
  return removed
end

local function removeSchedule(id, job)
  call("HSET", digests, id, digestOfDefinition(id, job[1]))
  -- A run that has started stays behind. Without its scheduler, it adds no successor.
  if #job[4] > 0 and call("HEXISTS", prefix .. job[1], "processedOn") == 0 then removeJob(job[1], job[2]) end
  call("DEL", repeats .. ":" .. id)
  return call("ZREM", repeats, id) > 0
end

local function remove(kind, item)
  if kind == "schedule" then return removeSchedule(item[1], item[4]) end
  return removeJob(item[1], kind == "stalled" and "active" or item[2])
end

local claimed = {}
for at = 2, #ARGV, 5 do
  local kind, id, digest, takenMs, converted = unpack(ARGV, at, at + 4)
  local item = readers[kind](id)
  if redis.sha1hex(cjson.encode(item)) == digest and remove(kind, item) then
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

const bodies = {
  list,
  describe,
  saveState,
  read,
  claim,
  readHeld,
  release,
};

export type ScriptName = keyof typeof bodies;

export const scripts: readonly (readonly [string, string])[] = Object.entries(bodies).map(
  ([name, body]) => [name, prelude + body],
);
