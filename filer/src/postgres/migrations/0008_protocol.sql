-- Shuts out the filers of 0.4.0 and earlier. They refuse this schema version when they start. One that is already
-- running checks `left_at` in every transaction and heartbeat, and stops serving once it is set. It therefore stays
-- set for good, and `inactive_since` takes its place.

ALTER TABLE cluster ADD COLUMN inactive_since timestamptz;
ALTER TABLE cluster ALTER COLUMN left_at SET DEFAULT '1970-01-01 00:00+00';
UPDATE cluster SET inactive_since = left_at WHERE left_at <> '1970-01-01 00:00+00';
UPDATE cluster SET left_at = DEFAULT;
ALTER TABLE cluster ALTER COLUMN left_at SET NOT NULL;

-- Their heartbeats would hold back the next state-machine version.
DELETE FROM filers;
