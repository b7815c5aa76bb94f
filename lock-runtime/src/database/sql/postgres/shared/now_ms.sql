-- `{now_ms}`: the Unix time in milliseconds at which the statement started.
(extract(epoch FROM statement_timestamp()) * 1000)::bigint
