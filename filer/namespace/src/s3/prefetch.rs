//! Locates a bucket outside the request that uses it, and predicts the keys that S3 commands and queries read.
//! See [`crate::apply::prefetch`].

use std::cell::{Cell, RefCell};
use std::ops::Range;

use hay_common::ids::{EntryId, TenantId, UploadId};
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_metadata::files::NewContent;
use hay_metadata::s3::{ObjectData, PutPart, S3Action, S3Read, S3Write, UploadRef, WriteTarget};

use crate::access::buckets::{Bucket, scope};
use crate::command::TokenHash;
use crate::contents::directory_quota;
use crate::rows::{OpResult, Order, Refusal, Rows, RowsError, TreeView, Visit, add_path_keys, read};
use crate::schema::chunking;
use crate::schema::keys::{self, Key};
use crate::schema::path::escape::escape;
use crate::schema::s3::multipart;
use crate::schema::values::TokenRow;
use crate::tree::follow::destination_of;

/// Where a caller's bucket is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketLocation {
    /// The tree that holds the objects.
    pub tenant: TenantId,
    /// The objects' common path prefix in that tree.
    pub directory: String,
    /// The directory under which uploads are stored.
    pub id: EntryId,
    /// The keys that were read to open the bucket and to check the caller's access.
    pub keys: Vec<Key>,
    /// Whether that also took range scans.
    pub needs_scan: bool,
}

/// Notes what is read through it.
struct RecordingRows<'r> {
    rows: &'r dyn Rows,
    keys: RefCell<Vec<Key>>,
    has_scanned: Cell<bool>,
}

impl Rows for RecordingRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.keys.borrow_mut().push(key.to_vec());
        self.rows.get(key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.has_scanned.set(true);
        self.rows.walk(range, order, visit)
    }

    fn clock_ms(&self) -> u64 {
        self.rows.clock_ms()
    }
}

/// Finds a bucket, whether or not the caller may use it. The result must not reach the caller.
///
/// # Errors
/// Those of a request for that bucket, other than a denial of its operation.
pub fn locate(rows: &dyn Rows, token: &TokenHash, name: &str) -> OpResult<BucketLocation> {
    let rows = RecordingRows { rows, keys: RefCell::default(), has_scanned: Cell::new(false) };
    let bucket = Bucket::find(&rows, (*token, scope::identify(&rows, token)?), name, None)?;
    bucket.allows(&TreeView::new(&rows, bucket.tenant)?, S3Action::ListBucket, None, None)?;
    directory_quota::covering(&rows, bucket.tenant, &bucket.directory)?;
    let mut keys = rows.keys.into_inner();
    keys.sort_unstable();
    keys.dedup();
    let (tenant, directory) = (bucket.tenant, bucket.directory.clone());
    Ok(BucketLocation {
        tenant,
        directory,
        id: bucket.uploads_id(),
        keys,
        needs_scan: rows.has_scanned.get(),
    })
}

/// Returns the other tenant or shared namespace that a denied request addressed, and the path in its tree.
///
/// # Errors
/// As [`locate`].
pub fn denied_owner(
    rows: &dyn Rows,
    token: &TokenHash,
    bucket: &str,
    key: &str,
) -> OpResult<Option<(TenantId, String)>> {
    let home = read::<TokenRow>(rows, &keys::token(token))?.map(|row| row.tenant);
    let key = escape(key);
    let owner = match locate(rows, token, bucket) {
        Ok(location) => Some((location.tenant, location.directory + key.as_ref())),
        // A link cannot be opened once its grant is revoked.
        Err(Refusal::Failure(_)) => match home {
            Some(home) => destination_of(rows, home, &format!("{bucket}/{key}"))?,
            None => None,
        },
        Err(error) => return Err(error),
    };
    Ok(owner.filter(|(tree, _)| Some(*tree) != home))
}

impl BucketLocation {
    /// Adds the keys that a query reads once the bucket is open.
    pub fn add_query_keys(&self, op: &S3Read, out: &mut Vec<Key>) {
        let Some(key) = op.key() else { return };
        let path = [self.directory.as_str(), &escape(key)].concat();
        match op {
            S3Read::CheckWrite { target, .. } => {
                add_path_keys(&path, self.tenant, out);
                out.push(chunking::chunking(self.tenant));
                self.add_target_keys(target, out);
            }
            S3Read::FindOwned { target, hashes, .. } => {
                out.extend(
                    hashes.iter().take(RPC_BATCH_ITEMS_MAX).map(|hash| keys::content_ref(self.tenant, hash)),
                );
                self.add_target_keys(target, out);
            }
            _ => out.push(keys::entry(self.tenant, path.as_bytes())),
        }
    }

    fn add_target_keys(&self, target: &WriteTarget, out: &mut Vec<Key>) {
        out.push(keys::usage(self.tenant));
        out.extend(target.upload.map(|id| self.upload_key(&target.key, id)));
    }

    fn upload_key(&self, key: &str, id: UploadId) -> Key {
        let linked = self.directory.split_once('/').map_or("", |(_, below)| below);
        multipart::upload(self.tenant, self.id, &UploadRef { key: [linked, &escape(key)].concat(), id })
    }

    /// Adds the keys that a command reads.
    pub fn add_command_keys(&self, op: &S3Write, out: &mut Vec<Key>) {
        out.extend_from_slice(&self.keys);
        add_command_keys(op, self.tenant, &self.directory, out);
        match op {
            S3Write::AddChunks(target, _) | S3Write::Discard(target, _) => self.add_target_keys(target, out),
            S3Write::PutPart(PutPart { upload, .. }) => out.push(self.upload_key(&upload.key, upload.id)),
            _ => {}
        }
    }
}

/// Adds the keys of the entries, content references and manifests that a command reads, if its bucket is
/// `directory` in the tree of `tenant`.
pub(crate) fn add_command_keys(op: &S3Write, tenant: TenantId, directory: &str, out: &mut Vec<Key>) {
    out.extend(op.chunks().iter().map(|chunk| keys::content_ref(tenant, &chunk.chunk.hash)));
    match op.data() {
        Some(ObjectData::Staged(staged)) => out.push(keys::content_ref(tenant, &staged.chunk.hash)),
        Some(ObjectData::Stored(NewContent::Manifest { id, .. })) => out.push(keys::manifest(tenant, *id)),
        Some(ObjectData::Stored(_)) | None => {}
    }
    match op {
        S3Write::AddChunks(_, add) => out.push(keys::manifest(tenant, add.manifest)),
        S3Write::Discard(_, discard) => out.extend(discard.manifest.map(|id| keys::manifest(tenant, id))),
        S3Write::PutPart(part) => out.push(multipart::part(tenant, part.upload.id, part.number)),
        _ => {
            if let Some(key) = op.key() {
                add_path_keys(&[directory, &escape(key)].concat(), tenant, out);
            }
        }
    }
}
