-- The newest version of what commands do that a filer knows (docs/design/metadata.md). One that does not say so knows the first.

ALTER TABLE filers ADD COLUMN state_version bigint NOT NULL DEFAULT 1;
