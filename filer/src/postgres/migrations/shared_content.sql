-- Index of the tenants that share each content. It is unpartitioned so that a lookup need not search every
-- partition. It only finds candidates and never decides access.
CREATE TABLE IF NOT EXISTS shared_content_index (
    content_hash text NOT NULL,
    owner_tenant_id uuid NOT NULL,
    shared_with_tenants uuid[] NOT NULL DEFAULT '{}',
    -- NULL if no access was granted and the tenants only use the same copy.
    share_type text CHECK (share_type IN ('public', 'explicit', 'consortium')),
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (content_hash, owner_tenant_id)
);
CREATE INDEX IF NOT EXISTS idx_shared_tenants ON shared_content_index USING GIN (shared_with_tenants);
CREATE INDEX IF NOT EXISTS idx_shared_owner ON shared_content_index (owner_tenant_id);

-- A single row that records progress in enabling the index.
CREATE TABLE IF NOT EXISTS shared_content_steps (
    id boolean PRIMARY KEY DEFAULT true CHECK (id),
    -- Cursor of the fill: the last copy scanned. The hash is empty before the first copy.
    filled_hash bytea NOT NULL DEFAULT '',
    filled_copy uuid NOT NULL DEFAULT '00000000-0000-0000-0000-000000000000',
    is_filled boolean NOT NULL DEFAULT false,
    is_written boolean NOT NULL DEFAULT false,
    is_read boolean NOT NULL DEFAULT false
);
INSERT INTO shared_content_steps DEFAULT VALUES ON CONFLICT DO NOTHING;
