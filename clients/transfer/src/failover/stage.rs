//! Decides from a directory's fence what a command may do with it. No I/O.

use hay_api::{FenceRole as Role, FenceSettings as Fence};
use hay_transfer_types::{Error, ErrorKind};

use crate::mirror::fence::{covers, texts};
use crate::plan::filter::Filter;

/// A directory's fence, and the arguments of a command.
pub struct Stage<'a> {
    pub fence: Option<&'a Fence>,
    /// Differs from the ids of all earlier fences.
    pub new_id: &'a str,
    pub mirror_user: Option<&'a str>,
    pub filter: &'a Filter,
}

/// What a promotion must do in the target.
#[derive(Debug, PartialEq, Eq)]
pub enum Promotion {
    /// Everything. The fence has the role `Promoting`.
    Begin(Fence),
    /// The target may have writes of its own, so it is too late for a snapshot. The fence has the role `Promoted`.
    Reopen(Fence),
}

/// What a return must do.
#[derive(Debug, PartialEq, Eq)]
pub enum Return {
    /// Everything. The fence has the role `Returning`.
    CopyBack(Fence),
    /// The target has this fence and no writes of its own, so only the source's fence must go.
    Finish(Fence),
}

fn conflict(text: &str) -> Error {
    Error::new(ErrorKind::Conflict, text)
}

pub fn with_role(fence: &Fence, role: Role) -> Fence {
    Fence { role, ..fence.clone() }
}

impl Stage<'_> {
    fn new_fence(&self, role: Role, id: &str) -> Fence {
        let include = texts(&self.filter.include);
        let exclude = texts(&self.filter.exclude);
        Fence { role, id: id.to_owned(), user: None, source: None, include, exclude }
    }

    /// Keeps the user and the source of the present fence, unless the command names another user.
    fn target_fence(&self, role: Role, id: &str) -> Result<Fence, Error> {
        if self.fence.is_some_and(|fence| matches!(fence.role, Role::Demoted | Role::Restoring)) {
            return Err(conflict(
                "is the source in a failover, and may have writes that were never mirrored; name the mirror's \
                 target instead",
            ));
        }
        let user = self.mirror_user.map(str::to_owned).or_else(|| self.fence?.user.clone());
        let source = self.fence.and_then(|fence| fence.source.clone());
        Ok(Fence { user, source, ..self.new_fence(role, id) })
    }

    /// The fence that lets only the mirror write.
    pub fn protection(&self, source_id: Option<String>) -> Result<Fence, Error> {
        let id = match self.fence {
            Some(Fence { role: Role::Promoting | Role::Promoted | Role::Returning, .. }) => {
                return Err(conflict(
                    "was promoted, so a mirror could delete its writes; run `hay failover return` instead",
                ));
            }
            Some(fence) => fence.id.as_str(),
            None => self.new_id,
        };
        let mut fence = self.target_fence(Role::Protected, id)?;
        fence.source = source_id.or(fence.source);
        if fence.user.is_none() && fence.source.is_none() {
            return Err(Error::usage("name its mirror with --source SOURCE, --mirror-user NAME or both"));
        }
        Ok(fence)
    }

    pub fn promotion(&self) -> Result<Promotion, Error> {
        match self.fence {
            Some(Fence { role: Role::Promoting, id, .. }) => {
                self.target_fence(Role::Promoting, id).map(Promotion::Begin)
            }
            Some(Fence { role: Role::Promoted | Role::Returning, id, .. }) => {
                self.target_fence(Role::Promoted, id).map(Promotion::Reopen)
            }
            _ => self.target_fence(Role::Promoting, self.new_id).map(Promotion::Begin),
        }
    }

    pub fn fail_back(&self) -> Result<Return, Error> {
        match self.fence {
            Some(Fence { role: Role::Promoting, .. }) => {
                Err(conflict("its promotion was interrupted; repeat `hay failover promote` first"))
            }
            Some(fence @ Fence { role: Role::Protected, .. }) => Ok(Return::Finish(fence.clone())),
            Some(Fence { role: Role::Promoted | Role::Returning, id, .. }) => {
                self.target_fence(Role::Returning, id).map(Return::CopyBack)
            }
            // A target without a fence may have been promoted by releasing it.
            _ => self.target_fence(Role::Returning, self.new_id).map(Return::CopyBack),
        }
    }

    /// The fence that makes a source read-only. If any of its paths were writable, it gets a new id, and thus a new
    /// snapshot, because they may have accepted writes since the last one.
    pub fn demotion(&self) -> Result<Fence, Error> {
        let id = match self.fence {
            Some(fence) if !matches!(fence.role, Role::Demoted | Role::Restoring) => {
                return Err(conflict("is the target of a mirror; give the mirror's source as --source"));
            }
            Some(fence) if covers(fence, self.filter) => fence.id.as_str(),
            _ => self.new_id,
        };
        Ok(self.new_fence(Role::Demoted, id))
    }
}

#[cfg(test)]
mod tests;
