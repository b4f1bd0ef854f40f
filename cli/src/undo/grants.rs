//! The grants that ended when the entries of a trash item were deleted.
//!
//! They are restored as new grants, so the server checks and audits each as usual.

use hay_api::{Grant, RestoreRequest};
use hay_command::{CommandError, Context};
use hay_common::shell;
use hay_http_client::Grantee;
use hay_http_client::remote::RemotePath;
use serde::Serialize;

use crate::support::display::text;
use crate::support::lookup::exists;

/// What a restore does about former grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantMode {
    /// The source is not the trash, and has none.
    Ignore,
    Name,
    Restore,
}

/// The grants have the paths to which their entries are restored.
#[derive(Default, Serialize)]
pub struct FormerGrants {
    restored: Vec<Grant>,
    not_restored: Vec<Grant>,
    /// There may have been more.
    incomplete: bool,
}

impl FormerGrants {
    /// Lists the grants, and decides which to restore. It must precede the restore, which empties the items.
    pub async fn plan(
        requests: &[RestoreRequest],
        mode: GrantMode,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let mut grants = Self::default();
        for (index, request) in requests.iter().enumerate().filter(|_| mode != GrantMode::Ignore) {
            let listed = match grants.list(request, context).await {
                // An editor may restore files, but may not see their grants.
                Err(_) if mode == GrantMode::Name => {
                    grants.incomplete = true;
                    break;
                }
                listed => listed?,
            };
            for grant in listed {
                // A grant must not reach another entry that has had its path.
                let is_restored = mode == GrantMode::Restore
                    && !is_path_reused(requests, index, &grant.path, context).await?
                    && !exists(&RemotePath::parse(&grant.path)?, context).await?;
                match is_restored {
                    true => grants.restored.push(grant),
                    false => grants.not_restored.push(grant),
                }
            }
        }
        Ok(grants)
    }

    async fn list(
        &mut self,
        request: &RestoreRequest,
        context: &Context,
    ) -> Result<Vec<Grant>, CommandError> {
        let address = RemotePath::parse(&request.from)?;
        let target = RemotePath::parse(request.to.as_deref().unwrap_or_default())?;
        let mut grants = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = context.client.former_grants(&address, &after).await?;
            for grant in page.permissions {
                let path = match grant
                    .path
                    .strip_prefix(address.original())
                    .map(|below| below.trim_start_matches('/'))
                {
                    Some("") => target.clone(),
                    Some(below) => target.join(below)?,
                    None => continue,
                };
                grants.push(Grant { path: path.absolute(), ..grant });
            }
            self.incomplete |= page.incomplete;
            next = page.next;
        }
        Ok(grants)
    }

    /// Makes the planned grants. One fails if its grantee no longer exists, for example.
    pub async fn restore(&mut self, context: &Context) -> Result<(), CommandError> {
        for grant in std::mem::take(&mut self.restored) {
            let principal = key_id(&grant);
            let grantee = Grantee { to: &grant.to, principal: principal.as_deref() };
            let expires_at = grant.expires_at.as_ref().map(|time| time.0.as_str());
            match context
                .client
                .grant(&RemotePath::parse(&grant.path)?, grantee, &grant.permission, expires_at)
                .await
            {
                Ok(_) => self.restored.push(grant),
                Err(error) => {
                    let cause = CommandError::from(error).message;
                    context.out.note(format_args!(
                        "hay: cannot grant {} to {}: {}",
                        text(&grant.path),
                        text(&grant.to),
                        text(&cause)
                    ));
                    self.not_restored.push(grant);
                }
            }
        }
        Ok(())
    }

    /// Names the grants before the restore removes their record, in case it is interrupted.
    pub fn announce(&self, mode: GrantMode, context: &Context) {
        if mode == GrantMode::Restore && self.restored.is_empty() && self.are_all_restored() {
            context.out.note("found no grants; releases before 0.3.0 did not record them");
        }
        for grant in self.restored.iter().chain(&self.not_restored) {
            context.out.note(format_args!("found {}", describe(grant)));
        }
    }

    /// Whether a grant will be made at or below `path`.
    pub fn reaches(&self, path: &str) -> bool {
        self.restored.iter().any(|grant| relative(&grant.path, path).is_some())
    }

    pub fn are_all_restored(&self) -> bool {
        self.not_restored.is_empty() && !self.incomplete
    }

    /// `verb` says what happens to the restored grants.
    pub fn lines(&self, verb: &str) -> Vec<String> {
        let restored = |grant: &Grant| format!("{verb} {}", describe(grant));
        let mut lines: Vec<String> = self.restored.iter().map(restored).collect();
        if !self.not_restored.is_empty() {
            lines.push("these grants ended with the delete; to give that access again, run:".to_owned());
            lines.extend(self.not_restored.iter().map(|grant| format!("  {}", text(command(grant)))));
        }
        if self.incomplete {
            lines.push(
                "grants end with a delete, and not all can be listed; an owner must make them again"
                    .to_owned(),
            );
        }
        lines
    }
}

/// Whether a request other than `own` restores the same path, or something that was written below it later. The requests
/// are ordered newest first.
async fn is_path_reused(
    requests: &[RestoreRequest],
    own: usize,
    path: &str,
    context: &Context,
) -> Result<bool, CommandError> {
    for (position, other) in requests.iter().enumerate().filter(|(position, _)| *position != own) {
        let target = other.to.as_deref().unwrap_or_default();
        let is_reused = match relative(path, target) {
            Some("") => true,
            Some(below) => exists(&RemotePath::parse(&other.from)?.join(below)?, context).await?,
            None => position < own && relative(target, path).is_some(),
        };
        if is_reused {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The part of `path` below `ancestor`, if it is at or below it.
fn relative<'p>(path: &'p str, ancestor: &str) -> Option<&'p str> {
    let rest = path.strip_prefix(ancestor.trim_end_matches('/'))?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn describe(grant: &Grant) -> String {
    format!("the grant of {} on {} to {}", grant.permission, text(&grant.path), text(&grant.to))
}

fn key_id(grant: &Grant) -> Option<String> {
    grant.principal.map(|id| id.to_string())
}

fn command(grant: &Grant) -> String {
    let key = key_id(grant).map(|id| format!(" --key {id}")).unwrap_or_default();
    let expiry = grant.expires_at.as_ref().map(|time| format!(" --expires {}", time.0)).unwrap_or_default();
    format!(
        "hay permission grant {} --to {} --permission {}{key}{expiry}",
        shell::word(&grant.path),
        shell::word(&grant.to),
        grant.permission
    )
}
