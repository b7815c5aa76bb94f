-- Lowers the transaction's `lock_timeout` to half of a short `statement_timeout`, whose error would not show that a
-- lock was the cause.
SELECT convert_to(
    -- 500 times the seconds is half of the timeout in milliseconds.
    set_config('lock_timeout', ceil(extract(epoch FROM most) * 500)::text, true),
    'UTF8'
)
FROM CAST(current_setting('statement_timeout') AS interval) AS most
WHERE most BETWEEN '1ms' AND '300ms'
    AND most / 2 < current_setting('lock_timeout')::interval
