//! What a filer checks in every request that it receives, beyond what the request's type can express. Paths, names
//! and the lengths of lists are checked by the logic that uses them.

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::model::Location;

use crate::call::AnyRequest;
use crate::files::{ChunkRef, NewContent};
use crate::keys::KeyQuery;
use crate::namespaces::NamespaceSelector;
use crate::tenants::TenantSelector;
use crate::uploads::{AddChunks, ChunkSource, UploadMode, UploadOp};

impl AnyRequest {
    /// Refuses a cursor that is too long to be a name.
    pub fn check_received(&self) -> Result<(), Failure> {
        match self {
            Self::TenantSelector(TenantSelector::All { after, .. })
            | Self::NamespaceSelector(NamespaceSelector::All { after, .. })
            | Self::KeyQuery(KeyQuery { after, .. })
                if after.len() > SEGMENT_BYTES_MAX =>
            {
                let text = format!(
                    "`after` is longer than {SEGMENT_BYTES_MAX} bytes; pass `next` from the previous page"
                );
                Err(Failure::new(ErrorCode::InvalidArgument, text))
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_upload(op: &mut UploadOp) -> Result<(), Failure> {
    match op {
        // The content of an upload's file comes from its chunks.
        UploadOp::Begin(begin) => {
            begin.file.content = NewContent::Empty;
            if begin.mode == (UploadMode::Pieces { bytes: 0 }) {
                begin.mode = UploadMode::Sequential;
            }
        }
        UploadOp::Join(join) => join.file.content = NewContent::Empty,
        UploadOp::AddChunks(AddChunks { chunks: ChunkSource::Inline(chunks), .. }) => {
            drop_copies_outside_volumes(chunks);
        }
        UploadOp::AddReferences { request, .. } => drop_copies_outside_volumes(&mut request.chunks),
        UploadOp::CompleteRechunked(complete) if complete.content == NewContent::Empty => {
            let text = "a rechunked upload has no content; complete an empty upload without rechunking";
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        UploadOp::CompleteRechunked(complete) => complete.content.drop_copy_outside_volumes(),
        _ => {}
    }
    Ok(())
}

impl NewContent {
    /// A staged copy must arrive with its bytes, so a bare reference to a new copy counts only if that is in a volume.
    pub fn drop_copy_outside_volumes(&mut self) {
        if let Self::Chunk(chunk) = self {
            drop_copies_outside_volumes(std::slice::from_mut(chunk));
        }
    }
}

pub(crate) fn drop_copies_outside_volumes(chunks: &mut [ChunkRef]) {
    for chunk in chunks {
        chunk.new_copy.take_if(|copy| !matches!(copy.location, Location::Volume { .. }));
    }
}
