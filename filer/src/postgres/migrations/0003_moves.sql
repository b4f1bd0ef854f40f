-- The id of the move that exported the metadata, if `left_at` is set. The destination directory records the
-- same id.
ALTER TABLE cluster ADD COLUMN move_id uuid;
