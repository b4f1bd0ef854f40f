//! The requests that read and change one directory's fence and snapshot.

use hay_api::{self as api, FenceSettings as Fence};
use hay_common::error::ErrorCode;
use hay_common::units::format_time;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Grantee, UndoOperation};
use hay_transfer_types::{Error, ErrorKind};

use super::Options;
use super::listing::list_with_labels;
use super::stage::Stage;
use crate::limits::FAILOVER_POLL_INTERVAL;
use crate::mirror::Site;
use crate::plan::sync::Tree;

/// In a dry run, the methods that change something send no request.
pub struct Directory {
    pub site: Site,
    /// As this command has last read it.
    stored: Option<api::Fence>,
    /// An id that no fence has had, such as `20300131-180000-9f3a`.
    new_id: String,
    is_dry_run: bool,
}

impl Directory {
    pub async fn open(mut site: Site, options: &Options) -> Result<Self, Error> {
        site.resolve().await?;
        let stored = read_fence(&site).await?;
        let time = format_time(options.clock.wall_ms()).replace(['-', ':', 'Z'], "").replace('T', "-");
        let new_id = format!("{time}-{:04x}", site.client.random().u32() >> 16);
        Ok(Self { site, stored, new_id, is_dry_run: options.is_dry_run })
    }

    pub fn label(&self) -> &str {
        &self.site.label
    }

    pub fn about(&self, error: Error) -> Error {
        error.about(self.label())
    }

    pub fn fence(&self) -> Option<&Fence> {
        self.stored.as_ref().map(|stored| &stored.settings)
    }

    pub fn stage<'a>(&'a self, options: &'a Options) -> Stage<'a> {
        let mirror_user = options.mirror_user.as_deref();
        Stage { fence: self.fence(), new_id: &self.new_id, mirror_user, filter: &options.filter }
    }

    /// Refuses a second name for this directory, or for one above or below it.
    pub async fn check_apart_from(&self, other: &Site) -> Result<(), Error> {
        if self.site.overlaps(other).await? {
            let (one, other) = (self.label(), &other.label);
            return Err(Error::usage(format!("{one} and {other} overlap in one store; check both profiles")));
        }
        Ok(())
    }

    /// Finds a misspelt `--mirror-user` before the first step.
    pub async fn check_mirror_user(&self, options: &Options) -> Result<(), Error> {
        let Some(user) = &options.mirror_user else { return Ok(()) };
        let grantee = Grantee { to: &format!("user:{user}"), principal: None };
        let checked = self.site.client.check_permission(&self.site.root, "editor", Some(grantee)).await;
        let unknown =
            || Error::usage(format!("there is no user {user:?}; name the mirror's with --mirror-user"));
        self.site.found(checked)?.map(drop).ok_or_else(|| self.about(unknown()))
    }

    fn changed(&self) -> Error {
        let text =
            "its fence was changed while this command ran; find out who did so, and repeat the command";
        self.about(Error::new(ErrorKind::Conflict, text))
    }

    /// Fails if another command has changed the fence, since the directory may then have accepted writes.
    pub async fn check_fence(&self) -> Result<(), Error> {
        let is_same = revision(read_fence(&self.site).await?.as_ref()) == revision(self.stored.as_ref());
        if is_same { Ok(()) } else { Err(self.changed()) }
    }

    /// Once this returns, no write that the fence refuses can commit, even if it began earlier.
    pub async fn set_fence(&mut self, fence: Fence) -> Result<(), Error> {
        self.replace_fence(Some(fence)).await
    }

    /// `None` releases the directory. Fails like [`Self::check_fence`].
    pub async fn replace_fence(&mut self, fence: Option<Fence>) -> Result<(), Error> {
        if self.is_dry_run {
            return Ok(());
        }
        let request = api::SetFenceRequest { fence, if_revision: Some(revision(self.stored.as_ref())) };
        if let Err(error) = self.site.client.set_fence(&self.site.root, &request).await {
            if error.code() == Some(ErrorCode::PreconditionFailed) {
                self.check_fence().await?;
            }
            return Err(self.site.error(error));
        }
        let stored = read_fence(&self.site).await?;
        // A mirror that claims the fence may already have filled in the source.
        let identity = |fence: &Fence| (fence.role, fence.id.clone());
        if stored.as_ref().map(|stored| identity(&stored.settings)) != request.fence.as_ref().map(identity) {
            return Err(self.changed());
        }
        self.stored = stored;
        Ok(())
    }

    /// Takes a snapshot, unless an earlier run has.
    pub async fn take_snapshot(&self, name: &str) -> Result<(), Error> {
        if self.is_dry_run || self.find_snapshot(name).await?.is_some() {
            return Ok(());
        }
        let request = api::CreateSnapshotRequest { name: name.to_owned(), path: self.site.root.absolute() };
        let taken = self.site.client.undo(UndoOperation::CreateSnapshot(&request), |_| ()).await;
        taken.map_err(|error| self.site.error(error))
    }

    /// Returns a snapshot's address. The store completes or discards an interrupted one, and this waits for that.
    async fn find_snapshot(&self, name: &str) -> Result<Option<RemotePath>, Error> {
        let mut after = String::new();
        loop {
            let page = self.site.client.snapshots(&self.site.root, &after).await;
            let page = page.map_err(|error| self.site.error(error))?;
            match (page.snapshots.iter().find(|snapshot| snapshot.name == name), page.next) {
                (Some(found), _) if found.complete => return Ok(Some(RemotePath::parse(&found.address)?)),
                (Some(_), _) => tokio::time::sleep(FAILOVER_POLL_INTERVAL).await,
                (None, Some(next)) => after = next,
                (None, None) => return Ok(None),
            }
        }
    }

    pub async fn list(&self) -> Result<Tree, Error> {
        list_with_labels(&self.site).await
    }

    /// Lists a snapshot, if it exists.
    pub async fn list_snapshot(&self, name: &str) -> Result<Option<Tree>, Error> {
        let Some(address) = self.find_snapshot(name).await? else { return Ok(None) };
        let saved = Site::new(self.site.client.clone(), &address, self.site.label.clone());
        list_with_labels(&saved).await.map(Some)
    }
}

async fn read_fence(site: &Site) -> Result<Option<api::Fence>, Error> {
    site.client.fence(&site.root).await.map_err(|error| site.error(error))
}

/// The API counts a directory without a fence as revision 0.
fn revision(fence: Option<&api::Fence>) -> u64 {
    fence.map_or(0, |fence| fence.revision)
}

/// The snapshot of a target as the mirror left it.
pub fn promotion_snapshot(fence: &Fence) -> String {
    format!("promotion-{}", fence.id)
}

/// The snapshot of a source before a return overwrites it.
pub fn return_snapshot(fence: &Fence) -> String {
    format!("return-{}", fence.id)
}
