//! Sets and removes the fence of a directory outside a failover.
//!
//! After a crash in `protect`, the directory stays read-only until the command is repeated, or it is released.

use hay_api::{FenceRole, FenceSettings};

use super::directory::Directory;
use super::listing::list_with_labels;
use super::stage::with_role;
use super::{Operator, Options, Question, Step, unmirrored};
use crate::mirror::Site;
use crate::mirror::fence::{covers, filter_of};
use crate::plan::filter::Filter;
use crate::plan::sync::Tree;

/// Makes a target read-only for every writer except the mirror, once the operator has given up the files that the
/// mirror could overwrite or delete. Without a `source`, those are all files.
pub async fn protect<O: Operator>(
    target: Site,
    mut source: Option<Site>,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    let mut target = Directory::open(target, options).await?;
    let mut source_id = None;
    if let Some(source) = &mut source {
        source.resolve().await?;
        target.check_apart_from(source).await?;
        source_id = Some(source.id().await?);
    }
    let fence = target.stage(options).protection(source_id).map_err(|error| target.about(error))?;
    target.check_mirror_user(options).await?;

    // What a fence for the same source covers has no writes of its own.
    let earlier = target.fence().filter(|old| old.role == FenceRole::Protected && old.source == fence.source);
    if earlier.is_some_and(|earlier| covers(earlier, &options.filter)) {
        target.set_fence(fence.clone()).await?;
    } else {
        let review = Review {
            source: match &source {
                Some(source) => list_with_labels(source).await?,
                None => Tree::new(),
            },
            fenced: earlier.map(filter_of).transpose()?,
            options,
        };
        review.set_fence(&mut target, &fence, operator).await?;
    }
    operator.report(&Step::Protected { directory: target.label(), user: fence.user.as_deref() })
}

/// Shows the operator which of the target's files a mirror could overwrite or delete.
struct Review<'a> {
    source: Tree,
    /// The paths that only the mirror could write.
    fenced: Option<Filter>,
    options: &'a Options,
}

impl Review<'_> {
    /// Sets the fence if the operator accepts every differing file, and otherwise leaves the target as it was.
    ///
    /// The first question comes before any change, so that naming the wrong directory stops no writer. The second
    /// is about the writes that were acknowledged meanwhile.
    async fn set_fence<O: Operator>(
        &self,
        target: &mut Directory,
        fence: &FenceSettings,
        operator: &mut O,
    ) -> Result<(), O::Error> {
        let accepted = self.ask(target, &Tree::new(), operator).await?;
        if self.options.is_dry_run {
            return Ok(());
        }
        let previous = target.fence().cloned();
        target.set_fence(with_role(fence, FenceRole::Protecting)).await?;
        // An operator who interrupts the command from here on must know that.
        let reviewed = match operator.report(&Step::ReadOnly { directory: target.label() }) {
            Ok(()) => self.ask(target, &accepted, operator).await,
            Err(error) => Err(error),
        };
        let admitted = match reviewed {
            Ok(_) => target.set_fence(fence.clone()).await.map_err(O::Error::from),
            Err(error) => Err(error),
        };
        if admitted.is_err() {
            target.replace_fence(previous).await?;
        }
        admitted
    }

    /// Asks about the differing files that are not as in `accepted`, and returns the target's listing.
    async fn ask<O: Operator>(
        &self,
        target: &Directory,
        accepted: &Tree,
        operator: &mut O,
    ) -> Result<Tree, O::Error> {
        let listed = target.list().await?;
        let mut paths = unmirrored::at_risk(&self.source, &listed, &self.options.filter);
        paths.retain(|path| accepted.get(path) != listed.get(path));
        paths.retain(|path| !self.fenced.as_ref().is_some_and(|fenced| fenced.selects(path, false)));
        if !paths.is_empty() {
            operator.report(&Step::Differing { directory: target.label(), paths: &paths })?;
            self.options.confirm(operator, Question::Protect)?;
        }
        Ok(listed)
    }
}

/// Removes a directory's fence, whatever its role is.
pub async fn release<O: Operator>(site: Site, options: &Options, operator: &mut O) -> Result<(), O::Error> {
    let mut directory = Directory::open(site, options).await?;
    if directory.fence().is_some() {
        options.confirm(operator, Question::Release)?;
        directory.replace_fence(None).await?;
    }
    operator.report(&Step::Released { directory: directory.label() })
}
