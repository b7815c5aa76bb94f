-- `{now_ms}`: the Unix time in milliseconds at which the statement started.
-- Unlike `extract`, `date_part` avoids the slow type `numeric`.
(date_part('epoch', statement_timestamp()) * 1000)::bigint
