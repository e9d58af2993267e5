-- Reads or writes the notes of replicas. They are in one hash, with three fields for each slot. Times are in milliseconds.

local key, time = KEYS[2], redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local limit, slot, writer, text, memory = tonumber(ARGV[1]), ARGV[2], ARGV[3], ARGV[4], tonumber(ARGV[5])

-- HGETALL is the only way to read that the rights of locks allow.
local notes, fields = {}, redis.call('HGETALL', key)
for i = 1, #fields, 2 do
    notes[fields[i]] = fields[i + 1]
end

-- After a failover, the clock may be behind that of the last master.
local function age(number)
    return math.abs(now - (tonumber(notes[number .. ':written']) or 0))
end

if not slot then
    local recent = {}
    for field, value in pairs(notes) do
        if #field < 10 and field:match('^%d+$') and age(field) <= limit then
            table.insert(recent, { tonumber(field), age(field), value })
        end
    end
    return recent
end

if notes[slot .. ':writer'] ~= writer and age(slot) < limit then
    return 0
end
-- Each call reads all slots, so those that no replica needs any more must go.
for field in pairs(notes) do
    if age(field:match('^[^:]*')) > memory then
        redis.call('HDEL', key, field)
    end
end
redis.call('HSET', key, slot, text, slot .. ':writer', writer, slot .. ':written', string.format('%.0f', now))
redis.call('PEXPIREAT', key, string.format('%.0f', now + 3600000))
return 1
