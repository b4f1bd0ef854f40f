-- The trash and snapshots. These rows are written only from state-machine version 12 on, so a running filer that
-- does not know the tables misses nothing.

CREATE TABLE saved_states (
    tenant_id uuid PRIMARY KEY,
    value bytea NOT NULL
);

-- Trash items and snapshots. `place` is 0 (trash) or 1 (snapshot), and the inverted id.
CREATE TABLE saved_sets (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
);

-- Their entries. `place` is the set's id and the original path.
CREATE TABLE saved_entries (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
) PARTITION BY HASH (tenant_id);
