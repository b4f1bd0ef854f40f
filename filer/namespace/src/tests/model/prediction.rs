//! The reference model that predicts the reply to each command of a random history.

use super::*;

/// The model: an independent implementation of the rules over plain maps.
#[derive(Default, Clone)]
pub(super) struct Model {
    pub files: BTreeMap<String, Vec<Chunk>>,
    pub directories: BTreeSet<String>,
    /// Besides files, unpublished manifests and chunks waiting to be drained also hold references.
    pub unpublished: BTreeMap<ManifestId, Vec<Chunk>>,
    manifest_of: BTreeMap<String, ManifestId>,
    pub draining: Vec<Chunk>,
    /// Pending renames, as (old path, new path).
    pub pending: Vec<(String, String)>,
    quota: Quota,
    /// The copy in use for each owned content, and whether it was reported damaged.
    pub copies: BTreeMap<ContentHash, (CopyId, bool)>,
    /// Copies that cannot gain a reference: damaged or marked for deletion.
    pub unusable: BTreeSet<CopyId>,
    /// Staged copies that have not been packed, with their sizes. Some are no longer in use.
    pub staged: BTreeMap<CopyId, u64>,
}

/// The outcome that the model expects of a command.
pub(super) type Predicted = Result<(), ErrorCode>;

impl Model {
    pub fn reference_counts(&self) -> BTreeMap<ContentHash, u64> {
        let mut counts = BTreeMap::new();
        // A manifest that several files share counts once.
        let mut seen_manifests = BTreeSet::new();
        let is_first = |path: &String| self.manifest_of.get(path).is_none_or(|id| seen_manifests.insert(*id));
        let files: Vec<_> = self.files.keys().map(is_first).zip(self.files.values()).collect();
        let files = files.into_iter().filter_map(|(is_first, chunks)| is_first.then_some(chunks));
        let chunk_lists = files.chain(self.unpublished.values()).chain([&self.draining]);
        chunk_lists.flatten().for_each(|chunk| *counts.entry(chunk.hash).or_default() += 1);
        counts
    }

    /// Predicts whether a chunk can be referenced, and records the copy in use afterwards.
    fn reference_chunk(&mut self, request: &ChunkRef) -> Predicted {
        match (self.copies.get(&request.chunk.hash), request.new_copy) {
            // The flag says whether the copy in use is damaged.
            (Some((_, false)), None) => Ok(()),
            (_, Some(new)) if self.unusable.contains(&new.id) => Err(ErrorCode::CopyGone),
            (_, Some(new)) => {
                self.copies.insert(request.chunk.hash, (new.id, false));
                Ok(())
            }
            (Some((_, true)) | None, None) => Err(ErrorCode::CopyGone),
        }
    }

    fn put_staged(&mut self, put: &PutStaged) -> Predicted {
        let NewContent::Chunk(ChunkRef { chunk, .. }) = put.file.content else { panic!("{put:?}") };
        let is_intact = |(copy, damaged): &(CopyId, bool)| !damaged && self.staged.contains_key(copy);
        let is_staged = self.copies.get(&chunk.hash).is_some_and(is_intact);
        let staged_sizes = self.copies.values().filter_map(|(copy, _)| self.staged.get(copy));
        let bytes = u64::from(put.data.length());
        let fits = staged_sizes.sum::<u64>() + bytes <= put.staged_bytes_max;
        if !is_staged && !fits {
            self.check_target(&put.file)?;
            return Err(ErrorCode::CopyGone);
        }
        let new_copy = (!is_staged).then(|| Copy { id: put.copy, ..copy(0) });
        self.staged.extend(new_copy.map(|copy| (copy.id, bytes)));
        let content = NewContent::Chunk(ChunkRef { chunk, new_copy });
        self.put(&PutFile { content, ..put.file.clone() })
    }

    /// Drops the copies of unreferenced contents.
    pub fn drop_unreferenced_copies(&mut self) {
        let owned = self.reference_counts();
        self.copies.retain(|hash, _| owned.contains_key(hash));
    }

    fn parents(path: &str) -> Vec<String> {
        let parts: Vec<&str> = path.trim_end_matches('/').split('/').collect();
        (1..parts.len()).map(|depth| parts[..depth].join("/") + "/").collect()
    }

    fn has_file_ancestor(&self, path: &str) -> bool {
        Self::parents(path).iter().any(|parent| self.files.contains_key(parent.trim_end_matches('/')))
    }

    fn condition_holds(&self, condition: &Condition, path: &str) -> bool {
        let exists = self.files.contains_key(path) || self.directories.contains(path);
        let hash = self.files.get(path).map(|chunks| content_hash(chunks));
        let hash_is_in = |list: &[ContentHash]| hash.is_some_and(|hash| list.contains(&hash));
        let must_match = condition.if_match_any || !condition.if_match.is_empty();
        let matched = exists && (condition.if_match_any || hash_is_in(&condition.if_match));
        let is_excluded = hash_is_in(&condition.if_none_match) || (condition.if_none_match_any && exists);
        (!must_match || matched) && !is_excluded
    }

    fn check_target(&self, put: &PutFile) -> Predicted {
        let path = &put.path;
        if !self.files.contains_key(path) {
            self.check_name_available(path)?;
        }
        if self.has_file_ancestor(path) {
            return Err(ErrorCode::NotDirectory);
        }
        if self.directories.contains(&format!("{path}/")) {
            return Err(ErrorCode::IsDirectory);
        }
        if !self.condition_holds(&put.condition, path) {
            return Err(ErrorCode::PreconditionFailed);
        }
        Ok(())
    }

    fn put(&mut self, put: &PutFile) -> Predicted {
        let path = &put.path;
        self.check_target(put)?;
        let (chunks, manifest) = match &put.content {
            NewContent::Empty => (Vec::new(), None),
            NewContent::Chunk(request) => {
                self.reference_chunk(request)?;
                (vec![request.chunk], None)
            }
            NewContent::Manifest { id, .. } => {
                let other = self.manifest_of.iter().find(|(_, other)| *other == id);
                match self.unpublished.remove(id).or_else(|| self.files.get(other?.0).cloned()) {
                    Some(chunks) => (chunks, Some(*id)),
                    None => return Err(ErrorCode::CopyGone),
                }
            }
        };
        self.directories.extend(Self::parents(path));
        let (old_chunks, old_manifest) =
            (self.files.insert(path.clone(), chunks), self.manifest_of.remove(path));
        self.manifest_of.extend(manifest.map(|id| (path.clone(), id)));
        self.drop_content(old_chunks, old_manifest);
        Ok(())
    }

    fn remove_file(&mut self, path: &str) {
        let (chunks, manifest) = (self.files.remove(path), self.manifest_of.remove(path));
        self.drop_content(chunks, manifest);
    }

    /// A manifest is drained when its last file goes.
    fn drop_content(&mut self, chunks: Option<Vec<Chunk>>, manifest: Option<ManifestId>) {
        if manifest.is_some_and(|id| self.manifest_of.values().all(|other| *other != id)) {
            self.draining.extend(chunks.unwrap_or_default());
        }
    }

    fn make_directory(&mut self, make: &MakeDirectory) -> Predicted {
        let path = &make.path;
        if self.directories.contains(path) {
            return if make.exist_ok { Ok(()) } else { Err(ErrorCode::IsDirectory) };
        }
        self.check_name_available(path)?;
        if self.has_file_ancestor(path) || self.files.contains_key(path.trim_end_matches('/')) {
            return Err(ErrorCode::NotDirectory);
        }
        self.directories.extend(Self::parents(path));
        self.directories.insert(path.clone());
        Ok(())
    }

    fn delete(&mut self, delete: &Delete) -> Predicted {
        let path = &delete.path;
        let exists = self.files.contains_key(path) || self.directories.contains(path);
        if !exists && path.ends_with('/') && self.files.contains_key(path.trim_end_matches('/')) {
            return Err(ErrorCode::NotDirectory);
        }
        if !exists && self.directories.contains(&format!("{path}/")) {
            return Err(ErrorCode::IsDirectory);
        }
        if !self.condition_holds(&delete.condition, path) {
            return Err(ErrorCode::PreconditionFailed);
        }
        if !exists {
            return Err(ErrorCode::NotFound);
        }
        if !path.ends_with('/') {
            self.remove_file(path);
            return Ok(());
        }
        let files_below: Vec<String> =
            self.files.keys().filter(|entry| entry.starts_with(path.as_str())).cloned().collect();
        // The directory itself does not count.
        let entries_below = self.directories.iter().filter(|entry| entry.starts_with(path.as_str())).count()
            - 1
            + files_below.len();
        if entries_below > 0 && !delete.recursive {
            return Err(ErrorCode::DirectoryNotEmpty);
        }
        files_below.iter().for_each(|file| self.remove_file(file));
        self.directories.retain(|entry| !entry.starts_with(path.as_str()));
        Ok(())
    }

    /// Whether an entry may be created at a path, given the pending renames.
    fn check_name_available(&self, path: &str) -> Predicted {
        let taken = self.pending.iter().any(|(old, _)| path.starts_with(old.as_str()));
        if taken { Err(ErrorCode::Overloaded) } else { Ok(()) }
    }

    fn count_below(&self, directory: &str) -> usize {
        let files = self.files.keys().chain(&self.directories);
        files.filter(|path| path.starts_with(directory) && *path != directory).count()
    }

    fn rename(&mut self, rename: &Rename) -> Predicted {
        let (from, to) = (&rename.from, &rename.to);
        let exists = |path: &String| self.files.contains_key(path) || self.directories.contains(path);
        let refuse_other_kind = |path: &String| match path.strip_suffix('/') {
            Some(file) if self.files.contains_key(file) => Err(ErrorCode::NotDirectory),
            None if self.directories.contains(&format!("{path}/")) => Err(ErrorCode::IsDirectory),
            _ => Ok(()),
        };
        if !exists(from) {
            refuse_other_kind(from)?;
        }
        if !self.condition_holds(&rename.condition, from) {
            return Err(ErrorCode::PreconditionFailed);
        }
        if !exists(from) {
            return Err(ErrorCode::NotFound);
        }
        let into_itself = from.ends_with('/') && to.starts_with(from.as_str());
        if from.ends_with('/') != to.ends_with('/') || from == to || into_itself {
            return Err(ErrorCode::InvalidArgument);
        }
        self.check_name_available(to)?;
        if to.ends_with('/') && self.pending.iter().any(|(old, _)| old.starts_with(to.as_str())) {
            return Err(ErrorCode::Overloaded);
        }
        if exists(to) {
            if to.ends_with('/') && self.count_below(to) > 0 {
                return Err(ErrorCode::DirectoryNotEmpty);
            }
            if !rename.replace {
                return Err(ErrorCode::AlreadyExists);
            }
        } else {
            refuse_other_kind(to)?;
        }
        if self.has_file_ancestor(to) {
            return Err(ErrorCode::NotDirectory);
        }
        // A directory that does not fit in one batch, counting itself, leaves a pending rename.
        if from.ends_with('/') && 1 + self.count_below(from) > rename.batch_size as usize {
            let overlap = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
            let overlaps_rename = |name: &String| [from, to].iter().any(|other| overlap(name, other));
            if self.pending.iter().any(|(old, new)| overlaps_rename(old) || overlaps_rename(new)) {
                return Err(ErrorCode::Overloaded);
            }
            self.pending.push((from.clone(), to.clone()));
        }
        self.remove_file(to);
        self.directories.extend(Self::parents(to));
        let new_name = |path: &String| match path.strip_prefix(from.as_str()) {
            Some(below) if from.ends_with('/') || below.is_empty() => format!("{to}{below}"),
            _ => path.clone(),
        };
        self.files = std::mem::take(&mut self.files)
            .into_iter()
            .map(|(path, chunks)| (new_name(&path), chunks))
            .collect();
        self.manifest_of = std::mem::take(&mut self.manifest_of)
            .into_iter()
            .map(|(path, manifest)| (new_name(&path), manifest))
            .collect();
        self.directories = self.directories.iter().map(new_name).collect();
        Ok(())
    }

    /// The bytes and objects that count against the quota.
    fn usage(&self) -> (u64, u64) {
        let stored = self.files.values().chain(self.unpublished.values()).flatten();
        let objects = self.files.len() + self.directories.len();
        (stored.map(|chunk| u64::from(chunk.size)).sum(), objects as u64)
    }

    /// Applies an action to the model, and undoes it if it exceeds the quota.
    pub fn predict(&mut self, action: &Action) -> Predicted {
        let (model_before, (bytes_before, objects_before)) = (self.clone(), self.usage());
        self.act(action)?;
        let (bytes_after, objects_after) = self.usage();
        let exceeds = |max: Option<u64>, before, after| max.is_some_and(|max| after > max && after > before);
        if exceeds(self.quota.hard_bytes, bytes_before, bytes_after)
            || exceeds(self.quota.hard_objects, objects_before, objects_after)
        {
            *self = model_before;
            return Err(ErrorCode::QuotaExceeded);
        }
        Ok(())
    }

    fn act(&mut self, action: &Action) -> Predicted {
        match action {
            Action::PutFile(put) | Action::Compose(Compose { file: put, .. }) => self.put(put),
            Action::PutStaged(put) => self.put_staged(put),
            Action::MakeDirectory(make) => self.make_directory(make),
            Action::Delete(delete) | Action::ContinueDelete(_, delete) => self.delete(delete),
            Action::AddReferences(add) => {
                let copies_before = self.copies.clone();
                let result = add.chunks.iter().try_for_each(|request| self.reference_chunk(request));
                if result.is_err() {
                    self.copies = copies_before;
                }
                result?;
                let chunks = add.chunks.iter().map(|chunk_ref| chunk_ref.chunk);
                self.unpublished.entry(add.manifest).or_default().extend(chunks);
                Ok(())
            }
            Action::AbandonManifest { manifest } => {
                self.draining.extend(self.unpublished.remove(manifest).unwrap_or_default());
                Ok(())
            }
            Action::ReportDamaged { hash, copy } => {
                if let Some((_, damaged)) = self.copies.get_mut(hash).filter(|(used, _)| used == copy) {
                    *damaged = true;
                    self.unusable.insert(*copy);
                }
                Ok(())
            }
            Action::Rename(rename) => self.rename(rename),
            Action::Administer(Administer { change: Change::SetQuota { quota, .. }, .. }) => {
                self.quota = *quota;
                Ok(())
            }
            Action::Administer(_)
            | Action::SetPermission(_)
            | Action::Sharing(_)
            | Action::Upload(_)
            | Action::S3(_)
            | Action::Undo(_)
            | Action::Lease(_)
            | Action::Presigned(_)
            | Action::NarrowToken(_)
            | Action::CreatePublicLink { .. }
            | Action::CreateProtectedLink { .. }
            | Action::RevokePublicLink { .. }
            | Action::MirrorFence(_)
            | Action::Review(_)
            | Action::ReplaceCopy(_)
            | Action::AddCreditedReferences { .. }
            | Action::Append(..)
            | Action::AppendStaged(..)
            | Action::RecordSession(_)
            | Action::UpdateMetadata(_)
            | Action::Discard(_) => panic!("histories cover one tenant and complete files only"),
        }
    }

    /// All entries, as in a recursive listing of the root.
    pub fn listing(&self) -> Vec<(String, u64)> {
        let size = |chunks: &Vec<Chunk>| chunks.iter().map(|chunk| u64::from(chunk.size)).sum();
        let mut all: Vec<(String, u64)> =
            self.files.iter().map(|(path, chunks)| (path.clone(), size(chunks))).collect();
        all.extend(self.directories.iter().map(|path| (path.clone(), 0)));
        all.sort();
        all
    }
}
