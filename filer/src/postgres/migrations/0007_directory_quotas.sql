-- The quotas of directories. These rows are written only from state-machine version 24 on, so a running filer that
-- does not know the table misses nothing.

-- `place` is the id of the top-level directory, and the path below it.
CREATE TABLE directory_quotas (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
) WITH (fillfactor = 20);
