-- Index of the tenants that have been given access to each content. It is unpartitioned so that a lookup need
-- not search every partition. It never decides access.
CREATE TABLE IF NOT EXISTS shared_content_index (
    content_hash text NOT NULL,
    owner_tenant_id uuid NOT NULL,
    shared_with_tenants uuid[] NOT NULL DEFAULT '{}',
    share_type text CHECK (share_type IN ('public', 'explicit', 'consortium')),
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (content_hash, owner_tenant_id)
);
CREATE INDEX IF NOT EXISTS idx_shared_tenants ON shared_content_index USING GIN (shared_with_tenants);
CREATE INDEX IF NOT EXISTS idx_shared_owner ON shared_content_index (owner_tenant_id);

-- A single row that records progress in enabling the index.
CREATE TABLE IF NOT EXISTS shared_content_steps (
    id boolean PRIMARY KEY DEFAULT true CHECK (id),
    -- Unused, but earlier releases read these two columns.
    filled_hash bytea NOT NULL DEFAULT '',
    filled_copy uuid NOT NULL DEFAULT '00000000-0000-0000-0000-000000000000',
    is_filled boolean NOT NULL DEFAULT false,
    is_written boolean NOT NULL DEFAULT false,
    is_read boolean NOT NULL DEFAULT false
);
INSERT INTO shared_content_steps DEFAULT VALUES ON CONFLICT DO NOTHING;

-- Earlier releases created only the objects above.

-- The state-machine version that was active when the index was last emptied.
ALTER TABLE shared_content_steps ADD COLUMN IF NOT EXISTS state_version bigint NOT NULL DEFAULT 0;

-- One row per shared file. A row of the index is the union of the files with its owner and content.
CREATE TABLE IF NOT EXISTS shared_content_files (
    tenant_id uuid NOT NULL,
    path bytea NOT NULL,
    -- Differs from `tenant_id` for an imported file.
    owner_tenant_id uuid NOT NULL,
    content_hash text NOT NULL,
    share_type text NOT NULL,
    tenants uuid[] NOT NULL,
    -- A digest of `share_type` and `tenants`, which can be too long for an index.
    audience bytea NOT NULL,
    -- When the row must be recomputed.
    expires_ms bigint,
    -- The revocable share that the file was imported through.
    share_id uuid,
    PRIMARY KEY (tenant_id, path)
);
CREATE INDEX IF NOT EXISTS idx_shared_files_content ON shared_content_files (owner_tenant_id, content_hash, audience);
CREATE INDEX IF NOT EXISTS idx_shared_files_expiry ON shared_content_files (expires_ms, tenant_id, path)
    WHERE expires_ms IS NOT NULL;
CREATE INDEX IF NOT EXISTS idx_shared_files_share ON shared_content_files (share_id) WHERE share_id IS NOT NULL;

-- Finds shares by entry or by id. Each result is checked against the share's own row.
CREATE TABLE IF NOT EXISTS shared_content_shares (
    share_id uuid PRIMARY KEY,
    owner_tenant_id uuid NOT NULL,
    entry_id uuid NOT NULL
);
CREATE INDEX IF NOT EXISTS idx_shared_entry ON shared_content_shares (entry_id);

-- Pending work. `directory` updates the files below `prefix` in the tree `subject`, `revoked` removes the
-- imports of the share `subject`, and `shares` begins a backfill.
CREATE TABLE IF NOT EXISTS shared_content_jobs (
    kind text NOT NULL,
    subject uuid NOT NULL,
    prefix bytea NOT NULL,
    is_backfill boolean NOT NULL,
    cursor bytea NOT NULL DEFAULT '',
    is_repeated boolean NOT NULL DEFAULT false,
    waiting_since timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (kind, subject, prefix)
);
CREATE INDEX IF NOT EXISTS idx_shared_jobs_turn ON shared_content_jobs (is_backfill, waiting_since);
