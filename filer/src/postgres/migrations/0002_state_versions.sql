-- The newest state-machine version that each filer supports (docs/design/metadata.md). A filer that does not
-- report one supports version 1.

ALTER TABLE filers ADD COLUMN state_version bigint NOT NULL DEFAULT 1;
