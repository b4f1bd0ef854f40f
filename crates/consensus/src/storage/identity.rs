//! The `identity` file, which records the cluster, group and member that own a directory.

use std::path::Path;

use hay_common::disk::Disk;
use hay_common::ids::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use super::checked_file::FileFormat;
use super::quarantine;
use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};

pub(crate) const IDENTITY_FILE: &str = "identity";

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayGroup", version: 1 };

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) group: String,
    pub(crate) member: MemberId,
}

impl Identity {
    fn describe(&self) -> String {
        format!("member {} of group {} of cluster {}", self.member, self.group, self.cluster)
    }
}

pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, StartError> {
    FILE_FORMAT.read(disk, &dir.join(IDENTITY_FILE))
}

/// The cluster id in the directory's identity file, or `None` if there is no such file.
pub(crate) fn cluster(disk: &dyn Disk, dir: &Path) -> Result<Option<ClusterId>, StartError> {
    Ok(read(disk, dir)?.map(|identity| identity.cluster))
}

/// The member id in the directory's identity file, or `None` if there is no such file.
pub(crate) fn member(disk: &dyn Disk, dir: &Path) -> Result<Option<MemberId>, StartError> {
    Ok(read(disk, dir)?.map(|identity| identity.member))
}

/// Checks the directory's identity against `config` and returns the member id. A new directory gets the
/// configured id, or else one from `generate_id`.
pub(crate) fn check(
    disk: &dyn Disk,
    config: &GroupConfig,
    generate_id: impl FnOnce() -> MemberId,
) -> Result<MemberId, StartError> {
    let path = config.dir.join(IDENTITY_FILE);
    let found = FILE_FORMAT.read::<Identity>(disk, &path)?;
    let member = config.member.or(found.as_ref().map(|found| found.member)).unwrap_or_else(generate_id);
    let expected = Identity { cluster: config.cluster, group: config.name.clone(), member };
    match found {
        Some(found) if found == expected => Ok(member),
        Some(found) => {
            Err(StartError::Foreign { path, found: found.describe(), expected: expected.describe() })
        }
        None => {
            refuse_foreign_files(disk, &config.dir)?;
            FILE_FORMAT.publish(disk, &path, &expected).map_err(io_failed("cannot write", &path))?;
            Ok(member)
        }
    }
}

/// A directory without an identity file must be empty, so that a member that lost the file is not mistaken
/// for a new one.
fn refuse_foreign_files(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    let names = disk.read_dir(dir).map_err(io_failed("cannot list", dir))?;
    let is_expected = |name: &Path| name == Path::new("lock") || name == Path::new("identity.new");
    match names.iter().find(|name| !is_expected(name) && !quarantine::is_own_file(name)) {
        None => Ok(()),
        Some(name) => Err(StartError::Corrupt {
            path: dir.to_owned(),
            what: format!("the directory contains {} but no identity file", name.display()),
        }),
    }
}
