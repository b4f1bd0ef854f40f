//! `hay volume create`.

use clap::ValueEnum;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::model::{SizeClass, VolumeState};
use serde_json::json;

use crate::support::display::{comma_separated, variant_name};

/// Size class of the contents that a volume stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SizeClassFlag {
    /// Contents of up to 256 KiB
    Small,
    /// Contents larger than 256 KiB
    Large,
}

/// Creates `count` writable volumes of one size class, or of each class.
pub async fn volume_create(
    class: Option<SizeClassFlag>,
    count: u32,
    context: Context,
) -> Result<Exit, CommandError> {
    let classes: &[SizeClass] = match class {
        Some(SizeClassFlag::Small) => &[SizeClass::Small],
        Some(SizeClassFlag::Large) => &[SizeClass::Large],
        None => &[SizeClass::Small, SizeClass::Large],
    };
    let (mut created, mut failure) = (Vec::new(), None);
    for class in classes {
        match context.client.create_volumes(*class, count).await.map_err(CommandError::from) {
            Ok(response) => created.extend(response.volumes),
            Err(error) if created.is_empty() => return Err(error),
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = &failure {
        context.out.note(format_args!("hay: {}", error.message));
    }
    if context.out.json() {
        let error = failure.as_ref().map(|error| json!({ "code": error.code, "message": error.message }));
        context.out.value(&json!({ "volumes": created, "error": error }))?;
    } else {
        created.iter().try_for_each(|volume| context.out.line(line(volume)))?;
    }
    Ok(if failure.is_some() { Exit::Partial } else { Exit::Ok })
}

fn line(volume: &api::Volume) -> String {
    let verb = if volume.state == VolumeState::Creating { "creating" } else { "created" };
    let servers = comma_separated(volume.members.iter().map(|replica| &replica.address));
    format!("{verb} volume {} for {} contents on {servers}", volume.id, variant_name(volume.class))
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;

    use super::*;
    use crate::admin::testing::{MockGateway, error_body, parse, sample_replica, sample_volume};

    #[tokio::test]
    async fn creates_each_class_and_reports_partial_failure() {
        let volume =
            sample_volume(json!({ "id": 5, "state": "creating", "members": [sample_replica(json!({}))] }));
        let rejected = error_body(ErrorCode::PreconditionFailed, "created 0 of 1 volumes");
        let gateway = MockGateway::start([json!({ "volumes": [volume] }), rejected]).await;
        assert_eq!(volume_create(None, 1, gateway.context()).await, Ok(Exit::Partial));
        assert_eq!(
            gateway.requests(),
            ["small", "large"].map(|class| format!("POST /api/nfs/volumes?class={class}&count=1"))
        );
        assert_eq!(line(&parse(volume)), "creating volume 5 for small contents on a:1");
    }
}
