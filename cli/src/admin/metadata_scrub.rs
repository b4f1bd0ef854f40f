//! The part of `hay fsck --cluster` that scrubs the metadata of every master and filer, and `hay filer compact`,
//! which ends with such a scrub.

use hay_api::{MemberScrub, MetadataScrub};
use hay_command::{CommandError, Context, Exit};
use hay_common::units::format_bytes;
use hay_http_client::ApiError;
use serde::Serialize;

use crate::limits::METADATA_SCRUB_POLL_INTERVAL;
use crate::support::display::{print, text};

/// The result of one server's scrub, or of a whole group's if the call failed.
#[derive(Debug, Serialize)]
pub(super) struct Scrubbed {
    role: &'static str,
    #[serde(flatten)]
    scrub: MemberScrub,
}

impl Scrubbed {
    pub(super) fn is_damaged(&self) -> bool {
        self.scrub.damage.is_some()
    }

    pub(super) fn has_problem(&self) -> bool {
        self.is_damaged() || self.scrub.error.is_some()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let MemberScrub { address, bytes, repaired, damage, error, .. } = &self.scrub;
        let outcome = match (damage, error) {
            (Some(damage), _) => format!("DAMAGED: {}", text(damage)),
            (None, Some(error)) => format!("not fully checked: {}", text(error)),
            (None, None) => format!("{} verified", format_bytes(*bytes)),
        };
        // The roles of a standalone server have no network address.
        let server = if address.contains(':') {
            format!("{} {}", self.role, text(address))
        } else {
            self.role.to_owned()
        };
        let repairs = repaired.iter().map(|repair| format!("  repaired: {}", text(repair)));
        [format!("metadata of {server}: {outcome}")].into_iter().chain(repairs).collect()
    }
}

/// Scrubs the masters and then the filers. Stops at damage, because a damaged server restarts.
pub(super) async fn scrub_metadata(context: &Context) -> Result<Vec<Scrubbed>, CommandError> {
    let mut all = scrub_group("master", async |start| context.client.scrub_masters(start).await).await?;
    if !all.iter().any(Scrubbed::is_damaged) {
        all.extend(scrub_group("filer", async |start| context.client.scrub_filers(start).await).await?);
    }
    Ok(all)
}

/// Removes deleted data from the files of every filer.
pub async fn compact_filers(context: Context) -> Result<Exit, CommandError> {
    let started = context.client.compact_filers().await?;
    let call =
        async |start| if start { Ok(started.clone()) } else { context.client.scrub_filers(false).await };
    let filers = scrub_group("filer", call).await?;
    let is_done = !filers.iter().any(Scrubbed::has_problem);
    let outcome = match is_done {
        true => "the filers' files hold no deleted data",
        false => "some filers may still hold deleted data; remove the cause and repeat the command",
    };
    let lines: Vec<String> = filers.iter().flat_map(Scrubbed::lines).chain([outcome.to_owned()]).collect();
    print(context.out, &serde_json::json!({ "compacted": is_done, "metadata": filers }), |_| {
        lines.join("\n")
    })?;
    Ok(if is_done { Exit::Ok } else { Exit::Failed })
}

async fn scrub_group(
    role: &'static str,
    call: impl AsyncFn(bool) -> Result<MetadataScrub, ApiError>,
) -> Result<Vec<Scrubbed>, CommandError> {
    // A member that finds damage restarts and forgets its result, so keep the first one of each.
    let mut finished: Vec<MemberScrub> = Vec::new();
    let mut start = true;
    loop {
        let members = match call(start).await {
            Ok(reply) => reply.members,
            Err(error) => vec![failed_call(error, start)?],
        };
        let mut is_running = false;
        for member in members {
            let is_known = finished.iter().any(|known| known.address == member.address);
            is_running |= member.running && !is_known;
            finished.extend((!member.running && !is_known).then_some(member));
        }
        if !is_running {
            return Ok(finished.into_iter().map(|scrub| Scrubbed { role, scrub }).collect());
        }
        start = false;
        tokio::time::sleep(METADATA_SCRUB_POLL_INTERVAL).await;
    }
}

/// The result that stands for a whole group after a failed call.
fn failed_call(error: ApiError, is_first: bool) -> Result<MemberScrub, CommandError> {
    let error = CommandError::from(error);
    match error.exit {
        hay_command::Exit::Denied => Err(error),
        _ if is_first && error.is_fatal() => Err(error),
        _ => Ok(MemberScrub { error: Some(error.message), ..MemberScrub::default() }),
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;

    use super::*;

    fn member(address: &str, running: bool, damage: Option<&str>) -> MemberScrub {
        let damage = damage.map(str::to_owned);
        MemberScrub { address: address.to_owned(), running, damage, ..MemberScrub::default() }
    }

    #[tokio::test]
    async fn damage_is_remembered_while_other_members_finish() {
        let call = async |start| {
            let damage = bool::then_some(start, "bad block");
            Ok(MetadataScrub { members: vec![member("a:1", false, damage), member("b:1", start, None)] })
        };
        let results = scrub_group("filer", call).await.unwrap();
        let lines: Vec<String> = results.iter().flat_map(Scrubbed::lines).collect();
        assert_eq!(
            lines,
            ["metadata of filer a:1: DAMAGED: bad block", "metadata of filer b:1: 0 B verified"]
        );
    }

    #[tokio::test]
    async fn failed_call_is_a_problem() {
        let code = Some(ErrorCode::Unavailable);
        let call = async |_| Err(ApiError::Server { status: 503, code, message: "no".to_owned() });
        let results = scrub_group("master", call).await.unwrap();
        assert!(results[0].has_problem());
    }
}
