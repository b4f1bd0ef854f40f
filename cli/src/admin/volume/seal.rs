//! `hay volume seal`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::units::format_bytes;
use serde_json::json;

use crate::support::display::comma_separated;
use crate::support::prompt::{Confirmation, confirm};

/// Seals volumes. Checks all of them before asking for confirmation, so a wrong id changes nothing.
pub async fn volume_seal(
    ids: &[u32],
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let mut checked = Vec::new();
    for id in ids {
        checked.push(context.client.seal_volume(VolumeId(*id), true).await?);
    }
    if dry_run {
        return report(&checked, true, None, &context);
    }
    let question =
        format!("Permanently seal volume {}? New writes will go to other volumes.", comma_separated(ids));
    confirm(
        yes,
        &question,
        "sealing a volume is permanent, and there is no terminal to confirm on; add --yes",
        "no volume was sealed",
    )?;
    let mut sealed = Vec::new();
    for id in ids {
        match context.client.seal_volume(VolumeId(*id), false).await.map_err(CommandError::from) {
            Ok(volume) => sealed.push(volume),
            Err(error) if sealed.is_empty() => return Err(error),
            Err(error) => return report(&sealed, false, Some(&error), &context),
        }
    }
    report(&sealed, false, None, &context)
}

/// Prints the sealed volumes and the error, if any, that stopped the rest.
fn report(
    volumes: &[api::Volume],
    dry_run: bool,
    failure: Option<&CommandError>,
    context: &Context,
) -> Result<Exit, CommandError> {
    if let Some(error) = failure {
        context.out.note(format_args!("hay: {}", error.message));
    }
    if context.out.json() {
        let error = failure.map(|error| json!({ "code": error.code, "message": error.message }));
        context.out.value(&json!({ "dry_run": dry_run, "volumes": volumes, "error": error }))?;
    } else {
        volumes.iter().try_for_each(|volume| context.out.line(line(volume, dry_run)))?;
    }
    Ok(if failure.is_some() { Exit::Partial } else { Exit::Ok })
}

fn line(volume: &api::Volume, dry_run: bool) -> String {
    let (id, size) = (volume.id, format!("{} needles, {}", volume.needles, format_bytes(volume.size_bytes)));
    match (volume.state == VolumeState::Sealed, dry_run) {
        (true, true) => format!("volume {id} ({size}) is already sealed"),
        (false, true) => format!("volume {id} ({size}) would be sealed"),
        (true, false) if volume.needles == 0 => {
            format!("volume {id} is sealed; it is empty and will be removed")
        }
        (true, false) => format!("volume {id} ({size}) is sealed"),
        (false, false) => format!(
            "volume {id} is being sealed, and not all its servers have confirmed; see `hay volume show {id}`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;

    use super::*;
    use crate::admin::testing::{MockGateway, YES, error_body, parse, sample_volume};

    #[tokio::test]
    async fn one_unknown_id_seals_nothing() {
        let missing = error_body(ErrorCode::NotFound, "volume 9 does not exist");
        let gateway = MockGateway::start([sample_volume(json!({})), missing]).await;
        assert_eq!(volume_seal(&[3, 9], YES, gateway.context()).await.unwrap_err().exit, Exit::NotFound);
        assert_eq!(
            gateway.requests(),
            [3, 9].map(|id| format!("POST /api/nfs/volumes/{id}/seal?dry_run=true"))
        );
    }

    #[test]
    fn line_describes_each_outcome() {
        let volume = |state: &str, needles: u64| {
            parse(sample_volume(json!({ "state": state, "needles": needles, "size_bytes": 900 })))
        };
        assert_eq!(line(&volume("writable", 7), true), "volume 3 (7 needles, 900 B) would be sealed");
        assert_eq!(line(&volume("sealed", 7), true), "volume 3 (7 needles, 900 B) is already sealed");
        assert_eq!(line(&volume("sealed", 7), false), "volume 3 (7 needles, 900 B) is sealed");
        assert!(line(&volume("sealed", 0), false).contains("will be removed"));
        assert!(line(&volume("writable", 7), false).contains("hay volume show 3"));
    }
}
