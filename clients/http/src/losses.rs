//! Lost data, and the files that it affects.

use hay_api as api;
use hay_common::ids::VolumeId;

use crate::remote::RemotePath;
use crate::routes::route;
use crate::{ApiError, Client};

/// Selects lost files.
#[derive(Debug, Clone, Copy, Default)]
pub struct LostFilter<'a> {
    /// A file, or a directory for everything below it. Without a path, the files of all tenants are listed.
    pub path: Option<&'a RemotePath>,
    /// Considers only the losses in this volume.
    pub volume: Option<VolumeId>,
    /// Also lists the files with data in a volume that awaits an audit.
    pub doubtful: bool,
}

impl Client {
    /// Returns the known losses of one volume, or of all.
    pub async fn losses(&self, volume: Option<VolumeId>) -> Result<api::Losses, ApiError> {
        self.call(route(&api::GET_LOSSES).optional("volume", volume)).await
    }

    /// Returns a page of the files that cannot be read. `after` is empty for the first page.
    pub async fn lost_files(
        &self,
        filter: &LostFilter<'_>,
        after: &str,
    ) -> Result<api::LostFilePage, ApiError> {
        let files = match filter.path {
            Some(path) => route(&api::LIST_LOST_FILES).at(path.as_str()),
            None => route(&api::LIST_ALL_LOST_FILES),
        };
        let page = files.query("after", after).query("doubtful", filter.doubtful);
        self.call(page.optional("volume", filter.volume)).await
    }

    /// Gives up the data in a volume that cannot be read, or with `dry_run` checks that this is possible.
    pub async fn abandon_volume(
        &self,
        id: VolumeId,
        dry_run: bool,
    ) -> Result<api::AbandonedVolume, ApiError> {
        self.call(route(&api::ABANDON_VOLUME).at(id).query("dry_run", dry_run)).await
    }
}
