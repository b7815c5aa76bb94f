-- `{keys}` for a call with a single key: one row with the hex-encoded key in $1.
-- This is faster than unnesting a one-element list.
(SELECT encode($1, 'escape')) AS keys (hex)
