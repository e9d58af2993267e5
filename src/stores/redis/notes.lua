-- Reads or writes the notes of replicas. They are in one hash, with three fields for each slot. Times are in milliseconds.
-- A read with a marker returns only the notes that contain it, each from the marker on.

local key, time = KEYS[2], redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local action, limit = ARGV[1], tonumber(ARGV[2])

-- Read with HGETALL, because it is the only read command in the ACL that locks require.
local fields = redis.call('HGETALL', key)

-- Build this table lazily, because most calls with a marker find nothing.
local notes
local function value_of(field)
    if not notes then
        notes = {}
        for i = 1, #fields, 2 do
            notes[fields[i]] = fields[i + 1]
        end
    end
    return notes[field]
end

-- The age is an absolute value, because after a failover the clock may be behind that of the last master.
local function age(number)
    return math.abs(now - (tonumber(value_of(number .. ':written')) or 0))
end

if action ~= 'write' then
    local marker, recent = ARGV[3], {}
    for i = 1, #fields, 2 do
        local field, value = fields[i], fields[i + 1]
        local start = not marker or value:find(marker, 1, true)
        if start and #field < 10 and field:match('^%d+$') and age(field) <= limit then
            table.insert(recent, marker and value:sub(start) or { tonumber(field), age(field), value })
        end
    end
    return recent
end

local slot, writer, text, memory = ARGV[3], ARGV[4], ARGV[5], tonumber(ARGV[6])
if value_of(slot .. ':writer') ~= writer and age(slot) < limit then
    return 0
end
-- Delete the slots that no replica needs any more, because each call reads all slots.
for field in pairs(notes) do
    if age(field:match('^[^:]*')) > memory then
        redis.call('HDEL', key, field)
    end
end
redis.call('HSET', key, slot, text, slot .. ':writer', writer, slot .. ':written', string.format('%.0f', now))
redis.call('PEXPIREAT', key, string.format('%.0f', now + 3600000))
return 1
