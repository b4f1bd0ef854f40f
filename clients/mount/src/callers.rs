//! Follows each system call that takes a path through its requests, so that its retry is recognised.
//!
//! The kernel first walks the path, with a request for each name, status or symlink that it has not cached. A last
//! request then opens or changes the entry. [`Names`](crate::consistency::Names) explains refusals and retries.

use fuser::Errno;
use fuser::asynchronous::RequestContext;

use crate::FileSystem;
use crate::consistency::{Caller, DoubtfulLookup};
use crate::file_system::{Entry, path_in};
use crate::server::Result;
use crate::status::Status;

/// One request of such a system call.
pub struct Call<'a> {
    fs: &'a FileSystem,
    pub caller: Caller,
    /// The inodes at which its paths have arrived. Only a rename has two.
    inodes: Vec<u64>,
    name: String,
}

impl<'a> Call<'a> {
    /// A request about `name` in the first of `directories`.
    pub fn in_directories(
        fs: &'a FileSystem,
        context: &RequestContext,
        directories: &[u64],
        name: &str,
    ) -> Self {
        let caller = Caller { thread: context.pid(), arrived: fs.now() };
        Self { fs, caller, inodes: directories.to_vec(), name: name.to_owned() }
    }

    pub fn on_inode(fs: &'a FileSystem, context: &RequestContext, number: u64) -> Result<Self> {
        fs.with_inode(number, |inode| Self::in_directories(fs, context, &[number], &inode.name))
    }

    pub async fn look_up(&self, parent: u64) -> Result<Entry> {
        let Self { fs, caller, ref name, .. } = *self;
        fs.names.lock().check_repeat(caller, parent, name)?;
        let was_in_doubt = self.is_in_doubt(parent);
        let is_name_known = fs.inodes.lock().is_name_known(parent, name);
        let found = fs.lookup(parent, name).await;
        let is_in_doubt = self.is_in_doubt(parent);
        let decided =
            if is_in_doubt { Box::pin(self.decide(parent, found, was_in_doubt)).await } else { Ok(()) };
        if let (Err(_), Ok(entry)) = (decided, found) {
            fs.inodes.lock().forget(entry.number, 1);
        }
        let result = self.step(decided.and(found));
        match result {
            Ok(entry) => fs.names.lock().confirm(caller, entry.number),
            Err(errno) if is_in_doubt && is_name_known => {
                fs.names.lock().expect_repeat(caller, parent, name, errno)
            }
            Err(_) => {}
        }
        result
    }

    /// Whether the call may have reached the directory through a name that it no longer has.
    pub fn is_in_doubt(&self, directory: u64) -> bool {
        self.fs.check_names(Some(self.caller), directory).is_err()
    }

    async fn decide(&self, parent: u64, found: Result<Entry>, was_in_doubt: bool) -> Result<()> {
        let Self { fs, caller, ref name, .. } = *self;
        let old_path = path_in(&fs.inodes.lock().named_location(&fs.options.root, parent)?, name)?;
        let successor = fs.server.call(|| fs.client().node(&old_path)).await;
        let is_cached =
            |entry: Entry| fs.with_inode(entry.number, |inode| caller.arrived < inode.name_cached_until);
        let lookup = DoubtfulLookup {
            in_moved: if_present(found)?.map(|entry| entry.status.kind),
            in_successor: if_present(successor)?.map(|node| Status::of(&node).kind),
            is_forced: found.and_then(is_cached) == Ok(true) && !fs.names.lock().is_retry(caller),
            has_found_rename: !was_in_doubt,
        };
        lookup.decide()
    }

    /// Records the result of a request after which the system call may continue.
    pub fn step<T>(&self, result: Result<T>) -> Result<T> {
        if matches!(result, Err(Errno::ESTALE)) {
            let inodes = self.fs.inodes.lock();
            let walked = self.inodes.iter().flat_map(|number| inodes.ancestry(*number));
            let displaced = walked.filter(|(_, inode)| inode.has_left()).map(|(number, _)| number).collect();
            self.fs.names.lock().refuse(self.caller, &self.name, displaced, self.fs.now());
        }
        result
    }

    /// Runs the last request.
    pub async fn finish<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = Box::pin(work).await;
        if !matches!(result, Err(Errno::ESTALE)) {
            self.fs.names.lock().finish(self.caller, &self.name, self.fs.now());
        }
        self.step(result)
    }
}

/// Any other error may belong to the wrong directory, so it is left to the retry.
fn if_present<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Ok(entry) => Ok(Some(entry)),
        Err(Errno::ENOENT) => Ok(None),
        Err(Errno::EIO) => Err(Errno::EIO),
        Err(_) => Err(Errno::ESTALE),
    }
}
