-- Filer metadata. `value` holds the row in the encoding that all engines use (docs/formats/metadata.md). The
-- other non-key columns expose fields of it for queries. Each primary key starts with the column by which the
-- table is partitioned or could be distributed.

CREATE TABLE metadata (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE queues (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Rows that every command updates use a low fillfactor, so that updates stay on the same page. Otherwise an
-- update would add an index entry, which conflicts with every transaction that reads that index page.
CREATE TABLE tenants (tenant_id uuid PRIMARY KEY, value bytea NOT NULL, name text NOT NULL) WITH (fillfactor = 20);
CREATE TABLE tenant_usage (
    tenant_id uuid PRIMARY KEY,
    value bytea NOT NULL,
    logical_bytes bigint NOT NULL,
    files bigint NOT NULL
) WITH (fillfactor = 20);
-- Change feed: `feeds` holds each tenant's change count, and `changes` holds the changes.
CREATE TABLE feeds (tenant_id uuid PRIMARY KEY, value bytea NOT NULL) WITH (fillfactor = 20);
CREATE TABLE changes (
    tenant_id uuid NOT NULL,
    number bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, number)
) PARTITION BY HASH (tenant_id);
CREATE TABLE tenant_keys (
    tenant_id uuid NOT NULL,
    name bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, name)
);

-- Paths are bytea so that they sort bytewise, as S3 requires, regardless of the database collation.
CREATE TABLE files (
    tenant_id uuid NOT NULL,
    path bytea NOT NULL,
    value bytea NOT NULL,
    id uuid NOT NULL,
    is_directory boolean NOT NULL,
    size bigint NOT NULL,
    content_hash text,
    modified_ms bigint NOT NULL,
    PRIMARY KEY (tenant_id, path)
) PARTITION BY HASH (tenant_id);

-- The contents that each tenant references, with the reference count and the copy that the tenant reads.
CREATE TABLE content_references (
    tenant_id uuid NOT NULL,
    content_hash bytea NOT NULL,
    value bytea NOT NULL,
    reference_count bigint NOT NULL,
    size bigint NOT NULL,
    copy_id uuid NOT NULL,
    PRIMARY KEY (tenant_id, content_hash)
) PARTITION BY HASH (tenant_id);

CREATE TABLE content_copies (
    content_hash bytea NOT NULL,
    copy_id uuid NOT NULL,
    value bytea NOT NULL,
    volume bigint,
    stored_bytes bigint NOT NULL,
    state text NOT NULL,
    PRIMARY KEY (content_hash, copy_id)
);
CREATE TABLE copy_holders (
    copy_id uuid NOT NULL,
    tenant_id uuid NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (copy_id, tenant_id)
);

CREATE TABLE manifests (
    tenant_id uuid NOT NULL,
    manifest_id uuid NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, manifest_id)
) PARTITION BY HASH (tenant_id);
CREATE TABLE manifest_chunks (
    tenant_id uuid NOT NULL,
    place bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (tenant_id, place)
) PARTITION BY HASH (tenant_id);

-- A session's progress is the sequence number of its latest reply in `answers`.
CREATE TABLE sessions (session_id uuid PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE answers (
    session_id uuid NOT NULL,
    sequence bytea NOT NULL,
    value bytea NOT NULL,
    at_ms bigint NOT NULL,
    PRIMARY KEY (session_id, sequence)
);
CREATE TABLE idempotency_keys (
    principal_id uuid NOT NULL,
    key bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (principal_id, key)
);

-- One row per concurrent transaction. A counter's value is the sum over all rows.
CREATE TABLE counters (
    stripe bigint PRIMARY KEY,
    contents_owned bigint NOT NULL,
    references_held bigint NOT NULL,
    copies bigint NOT NULL,
    copy_bytes bigint NOT NULL,
    delete_queue bigint NOT NULL,
    manifests_unpublished bigint NOT NULL,
    manifests_published bigint NOT NULL,
    manifests_draining bigint NOT NULL,
    sessions bigint NOT NULL
);

-- The cluster that owns this metadata, and the time the metadata was moved out, if it was.
CREATE TABLE cluster (cluster_id uuid PRIMARY KEY, left_at timestamptz);

-- The known filers, and the lease that determines which one runs the background jobs.
CREATE TABLE filers (filer_id bigint PRIMARY KEY, address text NOT NULL, seen_at timestamptz NOT NULL);
CREATE TABLE leases (
    name text PRIMARY KEY,
    holder bigint NOT NULL,
    term bigint NOT NULL,
    ends_at timestamptz NOT NULL
);

-- Reference counts per content across all tenants. Scans all references, so it is meant for reports.
CREATE VIEW content_refs AS
SELECT
    encode(content_hash, 'hex') AS content_hash,
    sum(reference_count)::bigint AS ref_count,
    jsonb_object_agg('tenant:' || tenant_id, reference_count) AS tenant_refs
FROM content_references
GROUP BY content_references.content_hash;
