-- What reveals a failover that lost commits (docs/design/partitioning.md). This is no numbered migration: a filer
-- runs it at its start if the tables are missing or have no history. Times are Unix milliseconds.

-- The latest transaction in each slot of each filer process.
CREATE TABLE IF NOT EXISTS commit_marks (
    filer_id bigint NOT NULL,
    slot bigint NOT NULL,
    number bigint NOT NULL,
    at_ms bigint NOT NULL,
    PRIMARY KEY (filer_id, slot)
) WITH (fillfactor = 20);

-- One row. Marks from before `pruned_ms` may have been deleted. The `lost_` columns describe a loss that no
-- operator has confirmed yet.
CREATE TABLE IF NOT EXISTS commit_history (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    generation bigint NOT NULL DEFAULT 0,
    pruned_ms bigint NOT NULL DEFAULT 0,
    lost_generation bigint,
    lost_after_ms bigint,
    lost_before_ms bigint
);
INSERT INTO commit_history DEFAULT VALUES ON CONFLICT DO NOTHING;

-- The WAL timeline on which the filer last looked for its commits.
ALTER TABLE filers ADD COLUMN IF NOT EXISTS timeline bigint;
