//! The flags of the file and offline commands. The other commands define their own.

mod copies;
mod files;
mod listing;
mod offline;
mod presign;
mod profiles;
mod sync;
mod uploads;

pub use copies::{ConcatArgs, CpArgs};
pub use files::{
    ArchiveArgs, ArchiveFormat, CatArgs, DiffArgs, GetArgs, LsArgs, MkdirArgs, MvArgs, PutArgs, RmArgs,
    SnapshotFlag, StatArgs, WatchArgs,
};
pub use listing::{DuArgs, FindArgs, FindType, LostArgs, TimeBound, TreeArgs, parse_time_bound};
pub use offline::{
    BackupArgs, ConvertArgs, DatabaseArgs, FindBackupArgs, FsckArgs, InspectArgs, NeedleName, RestoreArgs,
    RestoredArgs, SharedContentArgs, SharedContentStep, SourceEngine,
};
pub use presign::PresignArgs;
pub use profiles::{LoginArgs, LogoutArgs, ProfileCommand};
pub use sync::{DeleteLimit, SyncArgs};
pub use uploads::UploadCommand;
