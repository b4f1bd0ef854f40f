//! Tells operators when orphans take enough space to be worth removing. Their deletion stays manual, because after a
//! loss of metadata they are the data.

use hay_common::error::Failure;
use hay_common::units::format_bytes;
use metrics::gauge;

use crate::app::App;
use crate::app::space::Totals;
use crate::limits::{ORPHAN_CHECK_INTERVAL, ORPHAN_WARNING_BYTES_MIN, ORPHAN_WARNING_PERCENT_MIN};

/// Background job that keeps the metrics current.
pub(crate) async fn monitor(app: &App) {
    loop {
        tokio::time::sleep(ORPHAN_CHECK_INTERVAL).await;
        if let Err(failure) = check(app).await {
            tracing::debug!(%failure, "cannot measure orphans");
        }
    }
}

async fn check(app: &App) -> Result<(), Failure> {
    let space = match app.space.recent(app) {
        Some(space) => space,
        None => {
            let (volumes, filer) = tokio::try_join!(Totals::of_volumes(app), app.deps.filer.status())?;
            // Abandoned and unfetched copies count as stored here, which can only understate the orphans.
            app.space.measure(app, volumes, &filer, 0, None)
        }
    };
    let orphan_bytes = app.space.record_check(&space);
    gauge!("hay_gateway_orphan_bytes").set(orphan_bytes as f64);
    gauge!("hay_gateway_orphans_excessive").set(u8::from(warning(orphan_bytes, space.total_bytes).is_some()));
    Ok(())
}

pub(crate) fn warning(orphan_bytes: u64, total_bytes: u64) -> Option<String> {
    let threshold = ORPHAN_WARNING_BYTES_MIN.max(total_bytes / 100 * ORPHAN_WARNING_PERCENT_MIN);
    (orphan_bytes >= threshold).then(|| {
        format!(
            "about {} in the volumes are orphans, which interrupted uploads leave; unless metadata was lost, \
             `hay fsck --cluster --repair` deletes those that are two days old and in sealed volumes",
            format_bytes(orphan_bytes)
        )
    })
}

#[cfg(test)]
mod tests {
    use hay_api::SpaceUse;
    use hay_common::limits::GIB;

    use super::*;
    use crate::app::space::SpaceMeter;

    #[test]
    fn orphans_matter_once_they_are_large_and_lasting() {
        assert!(warning(GIB, 10 * GIB).unwrap().contains("hay fsck --cluster --repair"));
        assert_eq!((warning(GIB - 1, GIB), warning(GIB, 100 * GIB)), (None, None));
        let meter = SpaceMeter::default();
        let check = |unconfirmed_bytes| {
            meter.record_check(&SpaceUse {
                total_bytes: 100,
                in_use_bytes: 0,
                awaiting_collection_bytes: 0,
                garbage_bytes: 0,
                orphan_bytes: 0,
                unconfirmed_bytes,
                overhead_bytes: 0,
            })
        };
        assert_eq!([9, 0, 30, 20, 40].map(check), [0, 0, 0, 20, 20]);
    }
}
