-- Takes the lock if it is free. Returns nil, or the owner of a busy lock. Only for Redis before 7.0, which has no SET with both
-- NX and GET. Like that SET, it fails on a server that rejects writes, even if the lock is busy.
-- KEYS[1] lock, ARGV[1] owner token, ARGV[2] TTL in milliseconds
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
  return false
end
-- Keys do not expire while a script runs. If one did, this must not look like a free lock.
return redis.call('GET', KEYS[1]) or ''
