//! Interprets the fields that several calls share.

use std::collections::HashMap;

use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use tonic::{Code, Status};

use crate::spec::VolumeCapability;
use crate::spec::volume_capability::AccessType;
use crate::spec::volume_capability::access_mode::Mode;

pub const READ_ONLY_FLAG: &str = "--read-only";
/// Every mount is `nosuid` and `nodev`, and stores no access times. `rw` never overrides a read-only volume.
const NO_EFFECT_OPTIONS: &[&str] =
    &["rw", "defaults", "async", "nosuid", "nodev", "noatime", "nodiratime", "relatime", "_netdev"];

pub fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("the request has no {field}"))
}

pub fn directory(volume_id: &str) -> Result<RemotePath, Status> {
    if volume_id.is_empty() {
        return Err(missing("volume_id"));
    }
    match RemotePath::parse(volume_id) {
        Ok(path) if volume_id.starts_with('/') => Ok(path.as_directory()),
        _ => Err(Status::not_found(format!(
            "the volume handle {volume_id:?} must be a path such as /datasets"
        ))),
    }
}

pub fn secret_token(secrets: &HashMap<String, String>) -> Result<&str, Status> {
    let token = secrets.get("token").map(|token| token.trim()).filter(|token| !token.is_empty());
    token.ok_or_else(|| Status::unauthenticated("the volume needs a Secret with the entry `token`"))
}

/// Returns the flags of `hay mount`. Those that name a server or a local file cannot be set by a volume.
pub fn mount_flags(capability: &VolumeCapability) -> Result<Vec<String>, Status> {
    let Some(AccessType::Mount(mount)) = &capability.access_type else {
        return Err(Status::invalid_argument("a volume is a directory; use volumeMode: Filesystem"));
    };
    let mut flags = match capability.access_mode.as_ref().map(|access| access.mode()) {
        None | Some(Mode::Unknown) => return Err(missing("access_mode")),
        Some(Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly) => vec![READ_ONLY_FLAG.to_owned()],
        Some(_) => Vec::new(),
    };
    for option in &mount.mount_flags {
        let (name, value) = option.split_once('=').unwrap_or((option.as_str(), ""));
        flags.push(match name {
            "ro" if value.is_empty() => READ_ONLY_FLAG.to_owned(),
            // The node plugin passes these to the kernel.
            "exec" | "noexec" if name == option.as_str() => continue,
            _ if NO_EFFECT_OPTIONS.contains(&option.as_str()) => continue,
            "no-delete-through-links" if name == option.as_str() => format!("--{option}"),
"uid" | "gid" if value.parse::<u32>().is_ok() => format!("--{option}"),
            "open-ttl" | "io-timeout" if hay_common::units::parse_duration(value).is_ok() => {
                format!("--{option}")
            }
            // The value is not quoted, because it could be a misplaced token.
            _ => {
                let valid = "ro, rw, noexec, noatime, no-delete-through-links, uid=ID, gid=ID, open-ttl=TIME or io-timeout=TIME";
                return Err(Status::invalid_argument(format!(
                    "the mount option {name:?} is invalid; use {valid}"
                )));
            }
        });
    }
    Ok(flags)
}

/// Of `exec` and `noexec`, the last one counts, as in mount(8).
pub fn is_noexec(capability: &VolumeCapability) -> bool {
    let Some(AccessType::Mount(mount)) = &capability.access_type else { return false };
    let mut options = mount.mount_flags.iter().map(String::as_str);
    options.rfind(|option| matches!(*option, "exec" | "noexec")) == Some("noexec")
}

pub fn status_code(code: Option<ErrorCode>) -> Code {
    match code {
        Some(ErrorCode::NotFound) => Code::NotFound,
        Some(ErrorCode::Unauthenticated) => Code::Unauthenticated,
        Some(ErrorCode::Forbidden) => Code::PermissionDenied,
        Some(ErrorCode::NotDirectory) => Code::FailedPrecondition,
        // Kubernetes then assumes that the call may have taken effect, and cleans up after it.
        _ => Code::Unavailable,
    }
}
