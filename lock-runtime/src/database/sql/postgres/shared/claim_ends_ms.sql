-- `{claim_ends_ms}`: a claimed row is kept for a week (168 hours), rounded up to the hour so that its index entry rarely
-- changes.
({now_ms} / 3600000 + 169) * 3600000
