//! Prevents a filer from starting with empty metadata in a cluster that already holds data. That happens if
//! `--peers` is missing, or if the filer's disk is lost or not mounted.

use std::time::Duration;

use hay_client::MasterClient;
use hay_client::master::VolumeInfo;
use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::limits::GROUP_PATIENCE;
use hay_common::model::VolumeState;

/// Polling interval while waiting for volume servers to report.
const AGAIN_AFTER: Duration = Duration::from_millis(250);

/// Fails if the volumes hold contents, since an empty filer would have no paths for them. Succeeds if the
/// answer is unavailable, because the masters of a new cluster may start last.
pub async fn check(masters: &MasterClient) -> anyhow::Result<()> {
    let asked = async {
        loop {
            // One page suffices, because few volumes are empty.
            let page = masters.volumes(VolumeId(0), 0).await?;
            if let Some(contents) = held(&page.volumes) {
                return Ok::<_, Failure>(contents);
            }
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    };
    let why = match tokio::time::timeout(GROUP_PATIENCE, asked).await {
        Ok(Ok(contents)) => return check_empty(contents),
        Ok(Err(failure)) => failure.message,
        Err(_) => "no answer in time".to_owned(),
    };
    tracing::info!(why, "the masters don't say whether there are files already: the filer begins with none");
    Ok(())
}

/// Counts the needles in `volumes`. Returns `None` if that is not known yet: after a power loss, a master can
/// become leader before the volume servers report, and lists their volumes as empty until then.
fn held(volumes: &[VolumeInfo]) -> Option<u64> {
    let contents: u64 = volumes.iter().map(|volume| volume.needles).sum();
    // A reported size is never zero, because it includes the superblock.
    let is_heard_of = |volume: &VolumeInfo| volume.size_bytes > 0 || volume.state == VolumeState::Creating;
    (contents > 0 || volumes.iter().all(is_heard_of)).then_some(contents)
}

fn check_empty(contents: u64) -> anyhow::Result<()> {
    anyhow::ensure!(
        contents == 0,
        "this filer has no metadata and would begin with no files, but the volumes hold {contents} contents or more. Is its disk not mounted? If \
         there are other filers, name all of them with --peers, and it joins them. If there are none, restore a backup with `hay filer restore`. \
         Only where it is meant to begin with nothing start it once with --begin-empty"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Epoch;
    use hay_common::model::SizeClass;

    use super::*;

    fn volume(id: u32, needles: u64) -> VolumeInfo {
        VolumeInfo {
            id: VolumeId(id),
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: VolumeState::Writable,
            members: Vec::new(),
            size_bytes: 4096,
            needles,
            garbage_bytes: 0,
            collection: String::new(),
            tier: String::new(),
            read_only_reason: None,
        }
    }

    #[test]
    fn a_filer_begins_with_no_files_only_where_no_volume_holds_any() {
        let unheard = || VolumeInfo { size_bytes: 0, ..volume(1, 0) };
        let creating = VolumeInfo { state: VolumeState::Creating, ..unheard() };
        assert_eq!(held(&[]), Some(0));
        assert_eq!(held(&[creating, volume(2, 0)]), Some(0));
        assert_eq!(held(&[unheard(), volume(2, 0)]), None);
        assert_eq!(held(&[unheard(), volume(2, 3), volume(3, 4)]), Some(7));
        check_empty(0).unwrap();
        let refused = check_empty(7).unwrap_err().to_string();
        assert!(refused.contains("hold 7 contents") && refused.contains("--peers"), "{refused}");
    }
}
