-- `{record_ends_ms}` in `hold.sql`: for the key $3, a time one to three hours after the end of a record that is kept for
-- $5 milliseconds. `end.sql` then changes no indexed column, so PostgreSQL can update the row in place.
CASE WHEN decode(hex, 'hex') = $3 THEN ({now_ms} / 3600000 + encode($5, 'escape')::bigint / 3600000 + 3) * 3600000 END
