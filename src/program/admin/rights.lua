-- Returns the commands that this user may not run. Redis itself checks the rights to both keys. Needs Redis 7.

local key, missing = KEYS[1], {}
for _, command in ipairs({
    { 'time' }, { 'hgetall', key }, { 'hset', key, 'field', 'value' }, { 'hdel', key, 'field' }, { 'del', key }, { 'pexpireat', key, 0 },
    { 'hpexpireat', key, 0, 'FIELDS', 1, 'field' }, { 'publish', key, 'released' }, { 'psubscribe', ARGV[1] }, { 'scan', 0 },
    { 'eval', '', 0 }, { 'evalsha', '', 0 },
}) do
    local exists, is_allowed = pcall(redis.acl_check_cmd, unpack(command))
    if exists and not is_allowed then
        table.insert(missing, command[1])
    end
end
return redis.acl_check_cmd and missing
