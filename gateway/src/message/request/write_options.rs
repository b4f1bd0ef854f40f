//! The header `X-Haystore-Write`.

use hay_api::WRITE_OPTIONS_HEADER;
use hay_cluster_client::filer::leases::WriteOptions;
use hay_common::error::{ErrorCode, Failure};
use http::HeaderMap;

/// # Errors
/// Returns `invalid_argument` for an unknown option, because it could be a condition.
pub(crate) fn parse(headers: &HeaderMap) -> Result<Option<WriteOptions>, Failure> {
    let mut options = None;
    for value in headers.get_all(WRITE_OPTIONS_HEADER) {
        for option in String::from_utf8_lossy(value.as_bytes()).split(',') {
            add(options.get_or_insert_default(), option.trim()).ok_or_else(|| {
                let valid = "edit, placeholder, encrypted, anchor=ID, lease=ID.HOLDER and mirror=RUN";
                Failure::new(
                    ErrorCode::InvalidArgument,
                    format!("X-Haystore-Write has an invalid or repeated option {option:?}; use {valid}"),
                )
            })?;
        }
    }
    Ok(options)
}

fn add(options: &mut WriteOptions, option: &str) -> Option<()> {
    match option.split_once('=') {
        None if option == "edit" => options.is_edit = true,
        None if option == "placeholder" => options.is_placeholder = true,
        None if option == "encrypted" => options.requires_encryption = true,
        Some(("anchor", id)) if options.anchor.is_none() => options.anchor = Some(id.parse().ok()?),
        Some(("lease", lease)) if options.lease.is_none() => {
            let (id, holder) = lease.split_once('.')?;
            options.lease = Some((id.parse().ok()?, holder.parse().ok()?));
        }
        Some(("mirror", run)) if options.mirror_run.is_none() => options.mirror_run = Some(run.parse().ok()?),
        _ => return None,
    }
    Some(())
}
