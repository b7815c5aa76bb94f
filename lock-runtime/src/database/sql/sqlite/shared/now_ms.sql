-- `{now_ms}`: the current Unix time in milliseconds. The Unix epoch is the Julian day 2440587.5.
CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)
