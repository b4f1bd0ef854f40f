//! Decides who may change a path of a tree that has fences.
//!
//! Each path has one kind of writer. A run of a mirror may change only what a fence that it holds selects, so it cannot
//! undo a write that was acknowledged at an excluded path, or after a release.

use hay_common::error::ErrorCode;
use hay_common::filter::{Filter, Pattern};
use hay_metadata::mirror_fences::{FenceRole, FenceSettings, MirrorRun};

use crate::rows::{OpResult, refuse};
use crate::schema::mirror_fences::FencedDirectory;

/// What a command does at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Write,
    /// The files of a removed directory are checked one by one.
    Remove,
    /// The path is one end of a rename. The entries of a renamed directory are unknown.
    Move,
}

/// Who may have an effect on a path, according to one fence.
enum Writers {
    /// The fence does not concern the path.
    Unfenced,
    /// The holder of the fence and all callers that are no mirror.
    Both,
    Holder,
    /// The effect would reach the fenced directory itself, or both selected and excluded paths.
    Neither,
}

pub(crate) fn filter_of(settings: &FenceSettings) -> Result<Filter, String> {
    let parse = |texts: &[String]| -> Result<Vec<Pattern>, String> {
        texts.iter().map(|text| text.parse().map_err(|cause| format!("pattern {text:?}: {cause}"))).collect()
    };
    Ok(Filter { include: parse(&settings.include)?, exclude: parse(&settings.exclude)? })
}

struct Rule {
    directory: FencedDirectory,
    filter: Filter,
}

impl Rule {
    fn writers(&self, path: &str, effect: Effect) -> Writers {
        let is_directory = path.ends_with('/');
        if is_directory && effect != Effect::Write && self.directory.path.starts_with(path) {
            return Writers::Neither;
        }
        let Some(relative) = path.strip_prefix(&self.directory.path) else { return Writers::Unfenced };
        let relative = relative.trim_end_matches('/');
        let has_patterns = !(self.filter.include.is_empty() && self.filter.exclude.is_empty());
        if relative.is_empty() {
            // The directory's own metadata has the mirror's position, which a failover removes.
            Writers::Both
        } else if self.filter.excludes(relative, is_directory) {
            Writers::Unfenced
        } else if is_directory && effect == Effect::Move && has_patterns {
            Writers::Neither
        } else if self.filter.selects(relative, is_directory) {
            Writers::Holder
        } else if is_directory {
            // It can hold files that are included, and others that are not.
            Writers::Both
        } else {
            Writers::Unfenced
        }
    }
}

#[derive(Default)]
pub(super) struct Rules(Vec<Rule>);

impl Rules {
    pub fn new(directories: Vec<FencedDirectory>) -> Result<Self, String> {
        let rule = |directory: FencedDirectory| {
            filter_of(&directory.fence.settings).map(|filter| Rule { directory, filter })
        };
        directories.into_iter().map(rule).collect::<Result<_, _>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn check(&self, path: &str, effect: Effect, run: Option<MirrorRun>) -> OpResult<()> {
        let text = match run {
            None => {
                let Some(rule) = self.refusing_others(path, effect) else { return Ok(()) };
                let fenced = format!("/{}", rule.directory.path);
                format!(
                    "{path:?} is protected by the fence of a mirror or a failover on {fenced:?}; write at the site that \
                     accepts writes, or have an owner promote or release the fenced directory"
                )
            }
            Some(run) if self.admit_mirror(path, effect, run) => return Ok(()),
            Some(_) => format!(
                "this run of the mirror holds no fence that lets it change {path:?}; check the fence's patterns, \
                 and whether it was released, promoted or claimed by another run"
            ),
        };
        refuse(ErrorCode::Forbidden, text)
    }

    fn refusing_others(&self, path: &str, effect: Effect) -> Option<&Rule> {
        self.0.iter().find(|rule| {
            rule.directory.fence.settings.role != FenceRole::Promoted
                && matches!(rule.writers(path, effect), Writers::Holder | Writers::Neither)
        })
    }

    fn admit_mirror(&self, path: &str, effect: Effect, run: MirrorRun) -> bool {
        let mut is_held = false;
        for rule in &self.0 {
            let is_holder = rule.directory.fence.holder == Some(run);
            match rule.writers(path, effect) {
                Writers::Both | Writers::Holder if is_holder => is_held = true,
                Writers::Unfenced | Writers::Both => {}
                Writers::Holder | Writers::Neither => return false,
            }
        }
        is_held
    }
}
