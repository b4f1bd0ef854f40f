//! Follows each system call that takes a path through its requests, so that its retry is recognised.
//!
//! The kernel first walks the path, with a request for each name, status or symlink that it has not cached. A last
//! request then opens or changes the entry. [`Names`](crate::consistency::Names) explains refusals and retries.

use fuser::Errno;
use fuser::asynchronous::RequestContext;

use crate::FileSystem;
use crate::consistency::Caller;
use crate::file_system::Entry;
use crate::server::Result;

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

    /// Looks the name up. The thread's symlinks are verified at the same time, which saves a round trip.
    pub async fn look_up(&self, parent: u64) -> Result<Entry> {
        let Self { fs, caller, ref name, .. } = *self;
        if fs.names.lock().take_repeated_lookup(caller, parent, name) {
            return Err(Errno::ESTALE);
        }
        let is_name_known = fs.inodes.lock().is_name_known(parent, name);
        let (verified, found) =
            tokio::join!(fs.verify_symlinks(caller), fs.lookup(Some(caller), parent, name));
        if let (Err(_), Ok(entry)) = (verified, found) {
            fs.inodes.lock().forget(entry.number, 1);
        }
        let result = self.step(verified.and(found));
        match result {
            Ok(entry) => fs.names.lock().confirm(caller, entry.number),
            Err(Errno::ESTALE) if is_name_known => fs.names.lock().expect_repeated_lookup(caller, parent),
            Err(_) => {}
        }
        result
    }

    /// Runs a last request that changes something, and so must not start before the symlinks are verified.
    pub async fn change<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.step(self.fs.verify_symlinks(self.caller).await)?;
        self.finish(Box::pin(work).await)
    }

    /// Verifies the symlinks for a last request that only reads, unless `--open-ttl` covers them.
    pub async fn verify_for_read(&self) -> Result<()> {
        if self.fs.options.open_ttl.is_zero() { self.fs.verify_symlinks(self.caller).await } else { Ok(()) }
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

    /// Records the result of a last request.
    pub fn finish<T>(&self, result: Result<T>) -> Result<T> {
        if !matches!(result, Err(Errno::ESTALE)) {
            self.fs.names.lock().finish(self.caller, &self.name, self.fs.now());
        }
        self.step(result)
    }
}
