-- The audit log (docs/design/access-control.md). `place`: the byte of a stream, and the number of a record in 8 bytes. The cluster's own records have a tenant of zeros.
CREATE TABLE audit_records (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
);
