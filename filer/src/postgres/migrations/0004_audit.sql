-- The audit log (docs/design/tenants.md). `place` is a 1-byte stream id followed by an 8-byte record
-- number. Cluster-level records have an all-zero tenant id.
CREATE TABLE audit_records (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
);
