-- `{keys}` for a call with several keys: one row for each hex-encoded key in the comma-separated list $1.
-- The list is sorted, and rows are locked in its order, so two claims cannot deadlock.
unnest(string_to_array(encode($1, 'escape'), ',')) WITH ORDINALITY AS keys (hex, place)
ORDER BY place
