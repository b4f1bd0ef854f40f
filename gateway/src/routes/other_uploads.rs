//! Shows a tree's managers the uploads that are not resumable ones, so that they can free their quota.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::requests::OtherUploads;
use hay_cluster_client::filer::{Action, OtherUpload, OtherUploadId, UploadOp};
use hay_common::error::Failure;
use hay_common::ids::{ManifestId, TenantId};

use crate::app::App;
use crate::identity::auth::{Authenticated, token};

/// No key of a multipart upload's row is longer.
const POSITION_BYTES_MAX: usize = 4096;

/// An upload as a URL names it: `KIND.ID`, then `.TREE` unless that is the caller's own. The name of a resumable
/// upload has no dot, so no other route accepts this one.
pub(super) struct OtherHandle {
    pub(super) id: OtherUploadId,
    /// The caller, switched to the upload's tree.
    caller: Authenticated,
}

impl OtherHandle {
    pub(super) fn parse(caller: Authenticated, name: &str) -> Option<Self> {
        let mut fields = name.splitn(3, '.');
        let kind = fields.next()?;
        let id = BASE64_URL_SAFE_NO_PAD.decode(fields.next()?).ok()?;
        let id = match kind {
            "s3" if id.len() <= POSITION_BYTES_MAX => OtherUploadId::Multipart(id),
            "put" => OtherUploadId::Request(ManifestId::from_slice(&id)?),
            _ => return None,
        };
        let caller = match fields.next() {
            Some(tree) => caller.in_tree(TenantId::from_slice(&hex::decode(tree).ok()?)?),
            None => caller,
        };
        Some(Self { id, caller })
    }

    fn name(&self) -> String {
        let (kind, id) = match &self.id {
            OtherUploadId::Multipart(position) => ("s3", position.as_slice()),
            OtherUploadId::Request(manifest) => ("put", manifest.as_bytes().as_slice()),
        };
        let tree = self.caller.tree().map(|tree| format!(".{}", hex::encode(tree.as_bytes())));
        format!("{kind}.{}{}", BASE64_URL_SAFE_NO_PAD.encode(id), tree.unwrap_or_default())
    }

    pub(super) async fn abort(self, app: &App) -> Result<(), Failure> {
        let action = Action::Upload(UploadOp::AbortOther(self.id));
        app.deps.filer.commit(token(&self.caller), action).await.map(drop)
    }
}

/// Fills the last page of resumable uploads up to `limit`, with the other uploads that follow `after`.
/// `tree_prefix` precedes their paths.
pub(super) async fn continue_page(
    app: &App,
    caller: Authenticated,
    tree_prefix: &str,
    mut uploads: Vec<api::Upload>,
    after: Option<OtherUploadId>,
    limit: usize,
) -> Result<api::UploadPage, Failure> {
    let free = limit.saturating_sub(uploads.len());
    // A full page needs a cursor only if something follows.
    let (others, has_more) =
        app.deps.filer.call(token(&caller), OtherUploads { after, limit: free.max(1) }).await?;
    let has_more = has_more || others.len() > free;
    uploads.extend(others.into_iter().take(free).map(|upload| upload_json(caller, tree_prefix, upload)));
    let next = uploads.last().filter(|_| has_more).map(|last| last.upload_id.clone());
    Ok(api::UploadPage { uploads, next })
}

fn upload_json(caller: Authenticated, tree_prefix: &str, upload: OtherUpload) -> api::Upload {
    let kind = match upload.id {
        OtherUploadId::Multipart(_) => api::UploadKind::Multipart,
        OtherUploadId::Request(_) => api::UploadKind::Request,
    };
    api::Upload {
        upload_id: OtherHandle { id: upload.id, caller }.name(),
        kind,
        path: upload.path.map(|path| format!("{tree_prefix}{path}")).unwrap_or_default(),
        complete: false,
        etag: None,
        total_size: None,
        chunk_size: None,
        chunk_count: None,
        received_bytes: upload.bytes,
        received: None,
        next: None,
        started_at: upload.started_ms.map(api::Timestamp::from_unix_ms),
        started_by: None,
        expires_at: Some(api::Timestamp::from_unix_ms(upload.expires_ms)),
    }
}
