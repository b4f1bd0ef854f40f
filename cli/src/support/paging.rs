//! Follows paginated listings.

use hay_api as api;
use hay_command::{CommandError, Context};
use hay_common::ids::VolumeId;
use hay_http_client::ApiError;

use crate::limits::VOLUMES_PER_COMMAND_MAX;

/// Collects all items of a listing. `fetch` takes a cursor, empty for the first page, and returns that page's
/// items and the next cursor.
pub async fn all_pages<T>(
    fetch: impl AsyncFn(&str) -> Result<(Vec<T>, Option<String>), ApiError>,
) -> Result<Vec<T>, ApiError> {
    let (mut all, mut cursor) = (Vec::new(), String::new());
    loop {
        let (items, next) = fetch(&cursor).await?;
        all.extend(items);
        match next {
            Some(next) => cursor = next,
            None => return Ok(all),
        }
    }
}

/// Returns the next page's cursor. It must advance, so that a faulty server cannot cause an endless loop.
pub fn next_volume_cursor(page: &api::VolumePage, after: VolumeId) -> Option<VolumeId> {
    page.next.filter(|next| *next > after)
}

/// Returns the IDs of up to [`VOLUMES_PER_COMMAND_MAX`] volumes after `after` that satisfy `filter`, and
/// whether there are more.
pub async fn select_volumes(
    mut after: VolumeId,
    needing_repair: bool,
    filter: impl Fn(&api::Volume) -> bool,
    context: &Context,
) -> Result<(Vec<VolumeId>, bool), CommandError> {
    let mut ids = Vec::new();
    loop {
        let page = context.client.volumes(after, needing_repair).await?;
        ids.extend(page.volumes.iter().filter(|volume| filter(volume)).map(|volume| volume.id));
        if ids.len() > VOLUMES_PER_COMMAND_MAX {
            ids.truncate(VOLUMES_PER_COMMAND_MAX);
            return Ok((ids, true));
        }
        match next_volume_cursor(&page, after) {
            Some(next) => after = next,
            None => return Ok((ids, false)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_must_advance() {
        let next = |next: Option<u32>, after| {
            let page = api::VolumePage { volumes: Vec::new(), next: next.map(VolumeId), version: 1 };
            next_volume_cursor(&page, VolumeId(after))
        };
        assert_eq!(next(None, 0), None);
        assert_eq!(next(Some(7), 3), Some(VolumeId(7)));
        assert_eq!(next(Some(7), 7), None);
    }
}
