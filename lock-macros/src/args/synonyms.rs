//! "Did you mean" hints for the argument names of other lock libraries.

/// Each hint, with the space-separated names that trigger it. The names are lowercase and have no underscores.
const HINTS: [(&str, &str); 13] = [
    (
        "Did you mean `wait` or `max_hold`? `wait` limits the wait for a busy lock, and `max_hold` limits the function",
        "timeout locktimeout timeoutms timeoutsecs deadline",
    ),
    (
        "Did you mean `wait`? A call tries again for that time, as in `wait = \"2s\"`",
        "acquiretimeout waittime waittimeout waitfor maxwait block blocking blockingtimeout retry retries retrycount \
         retrydelay retryinterval retrytimes maxretries tries attempts",
    ),
    (
        "Did you mean `ttl` or `max_hold`? `ttl` frees the lock of a process that has died, and `max_hold` limits the function",
        "duration expire expires expiry expiration expirein expiresin expiretime leasetime leaseduration lifetime \
         lockatmostfor atmostfor lockttl ttlms ttlsecs validity",
    ),
    (
        "Did you mean `every` or `cron`? With one of them, a job succeeds once for each period or due time",
        "interval period schedule fixedrate fixeddelay rate repeat lockatleastfor atleastfor",
    ),
    (
        "Did you mean `key`? It names the lock, as in `key = \"order:{id}\"`",
        "id lock lockname lockkey lockid resource",
    ),
    (
        "Did you mean `permits`? For at most three calls at a time, write `permits = 3`",
        "capacity concurrency count limit max maxconcurrency maxconcurrent maxholders parallel parallelism permit semaphore slots",
    ),
    (
        "Did you mean `max_hold`? A lock is renewed while its function runs, and `max_hold` limits that time",
        "autoextend autorenew autorenewal renew refresh keepalive heartbeat watchdog",
    ),
    (
        "Did you mean `on_busy`? It says what the function returns if its lock is busy, as in `on_busy = skip`",
        "skip skipiflocked fallback onlocked oncontention trylock",
    ),
    (
        "Did you mean `manager`? The servers and the prefix are settings of a `LockManager`",
        "client connection url redisurl nodes servers prefix",
    ),
    (
        "Did you mean `once_per`? It identifies a request, as in `once_per = \"pay:{customer}:{request_id}\"`",
        "once onceper oncefor exactlyonce",
    ),
    (
        "Did you mean `ignore`? It lists the parameters that may differ between retries, as in `ignore = [now]`. If one identifies the caller, its id belongs in the template",
        "ignored ignores exclude except",
    ),
    (
        "Did you mean `idempotency_key`? With `remember`, it identifies a request, as in `idempotency_key = \"pay:{customer}:{request_id}\"`",
        "idempotencykey idempotencykeys idempotency idempotent idempotentkey dedupkey dedupekey requestid requestkey",
    ),
    ("Did you mean `zone`?", "timezone tz"),
];

/// Returns what to write instead of an unknown argument. `waitTime` and `wait_time` get the same hint.
pub(super) fn hint(name: &str) -> Option<&'static str> {
    let name = name.replace('_', "").to_lowercase();
    let has_name = |names: &str| names.split(' ').any(|known| known == name);
    HINTS.iter().find(|it| has_name(it.1)).map(|it| it.0)
}
