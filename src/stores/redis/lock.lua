-- Acquires, renews, releases or reads a lock in one step. All times are in milliseconds since 1970, by the clock of this server, except
-- `sent` and `valid_until`: these are in microseconds on the clock of the process that sends the request.

local lock_key, own_key = KEYS[1], KEYS[2]
-- `caller` names both the process and the instance, because several processes may use the same instance id.
-- `entry` is the JSON of an `Entry` about the work, or empty.
local action, instance, caller, sent, entry = unpack(ARGV)

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local function read(key)
    local record, fields = {}, redis.call('HGETALL', key)
    for i = 1, #fields, 2 do
        record[fields[i]] = fields[i + 1]
    end
    return record
end

-- Formats a number as an integer. By default, Lua writes large numbers as 1.7e+12.
local function text(number)
    return string.format('%.0f', number)
end

-- FlowWarden uses only `lock_key`. Redis deletes that hash when the lock expires, or earlier if it runs out of memory. So we keep a second
-- hash in `own_key`.
local record, own = read(lock_key), read(own_key)
local is_ours = not record.instanceId or (record.instanceId == own.instanceId and record.expiresAt == own.expiresAt)
if is_ours then
    record = own
end
local is_held = record.instanceId and (not is_ours or tonumber(own.expiresAt) > now)

-- A request can arrive after its caller has given up and sent the next one. Then it must not change anything.
if action ~= 'read' and own.caller == caller and tonumber(sent) < tonumber(own.sent) then
    return redis.error_reply('LATE a later request of this instance was faster')
end

-- Expires our fields a day after `moment` or the last token, when the clock alone gives a higher token. The key itself gets no expiry, so
-- Redis never evicts it. This fails before Redis 7.4.
local function forget_a_day_after(moment)
    redis.pcall('HPEXPIREAT', own_key, text(math.max(moment, own.token or 0) + 86400000),
        'FIELDS', 8, 'instanceId', 'acquiredAt', 'expiresAt', 'caller', 'sent', 'validUntil', 'token', 'work')
end

-- Writes the field `work`, once `own` describes this leadership. `last_token` and `last_holder` are from before this request. Call it with
-- `pcall`, because an error in it must not make the lock request fail.
local function keep_work(last_token, last_holder)
    if entry == '' and not own.work then
        return
    end
    local is_readable, last = pcall(cjson.decode, own.work)
    -- Ignore the field if it is about another token. A holder that sends no reports gets a new token without updating the field.
    last = is_readable and type(last) == 'table' and last.token == last_token and last
    local is_same = last and last.token == own.token
    local work = is_same and last
    if entry ~= '' and not (is_same and last.hasEnded and (last.isHold or not cjson.decode(entry).isHold)) then
        work = cjson.decode(entry)
        work.holder, work.token, work.acquiredAt = instance, own.token, tonumber(own.acquiredAt)
        if last and not work.endsFailures then
            work.earlier, work.earlierFailure = tonumber(last.earlier), last.earlierFailure
            if not is_same and last.failure and (last.hasEnded or (last_holder or instance) ~= instance) then
                work.earlier, work.earlierFailure = (work.earlier or 0) + 1, last.failure
            end
        end
    end
    if work then
        work.writtenAt = now
        redis.call('HSET', own_key, 'work', cjson.encode(work))
    end
end

-- Tells the standbys that the work of `instance` has ended. Without the permission to publish, they notice that a little later.
local function announce_end()
    redis.pcall('PUBLISH', lock_key, instance)
end

if action == 'release' then
    local work_may_run, seen_expiry = ARGV[6] == '1', ARGV[7]
    if seen_expiry and (record.instanceId ~= instance or (record.expiresAt or '0') ~= seen_expiry) then
        return 0
    end
    if record.instanceId == instance then
        redis.call('DEL', lock_key)
    end
    -- If Redis has lost the lock, the standbys still wait for its holder.
    if record.instanceId == instance or not (is_held or work_may_run) then
        announce_end()
    end
    if own.instanceId == instance then
        pcall(keep_work, own.token, instance)
        redis.call('HDEL', own_key, 'instanceId', 'acquiredAt', 'expiresAt', 'validUntil')
        own.instanceId = nil
    end
    if not own.instanceId then
        -- Record this request, to refuse an earlier acquisition that is late. If Redis is full, this fails, but the lock is free.
        redis.pcall('HSET', own_key, 'caller', caller, 'sent', sent)
        forget_a_day_after(now)
    end
    return 1
end

-- A pause may replace a holder that does no work. ARGV[8] is the token of that holder.
if action == 'acquire' and is_ours and own.token and own.token == ARGV[8] then
    is_held = false
end

local is_granted = false
if action ~= 'read' and (not is_held or record.instanceId == instance) then
    local is_same_caller = is_held and is_ours and own.caller == caller
    -- An expired grant is not extended. Its holder has already stopped, so it must acquire the lock again, and gets a new token.
    local continues = is_same_caller and tonumber(sent) < tonumber(own.validUntil)
    is_granted = continues or action == 'acquire' or (is_held and not is_same_caller)
    if is_granted then
        local valid_until, ttl = ARGV[6], ARGV[7]
        -- Check the permission before writing. Redis undoes no write after an error, so the lock would never expire.
        if redis.acl_check_cmd and not redis.acl_check_cmd('PEXPIREAT', lock_key, 0) then
            return redis.error_reply("NOPERM this user has no permissions to run the 'pexpireat' command")
        end
        local last_token, last_holder = own.token, own.instanceId
        if not continues then
            own.token = text(math.max(now, (own.token or 0) + 1))
            own.acquiredAt = text(now)
        end
        own.instanceId, own.expiresAt = instance, text(now + ttl)
        redis.call('HSET', lock_key, 'instanceId', instance, 'acquiredAt', own.acquiredAt, 'expiresAt', own.expiresAt)
        redis.call('PEXPIREAT', lock_key, own.expiresAt)
        redis.call('HSET', own_key, 'instanceId', instance, 'acquiredAt', own.acquiredAt, 'expiresAt', own.expiresAt,
            'caller', caller, 'sent', sent, 'validUntil', valid_until, 'token', own.token)
        pcall(keep_work, last_token, last_holder)
        -- The hold of a job must stay on record, even if its holder crashes.
        forget_a_day_after(math.max(now + ttl, tonumber(entry:match('"hold_until\\":(%d+)')) or 0))
        if entry:find('"isHold":true', 1, true) then
            announce_end()
        end
        record, is_ours = own, true
    end
end

return {
    is_granted and 1 or 0,
    is_held and 1 or 0,
    record.instanceId or '',
    record.acquiredAt or '0',
    record.expiresAt or '0',
    is_ours and own.token or '0',
    not is_granted and own.work or '',
    {own.sent or '0', own.validUntil or '0'},
}
