//! Keeps a new store, or a new part of one, off the mount point of a missing disk.
//!
//! An empty directory cannot show whether its disk is missing or its contents were deleted on purpose. The system's own
//! list of mounts can, so the server keeps no record outside its directories.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

const FSTAB: &str = "/etc/fstab";
/// The administrator's units. Those of the distribution include mounts that are never enabled.
const UNIT_DIR: &str = "/etc/systemd/system";
const MOUNTINFO: &str = "/proc/self/mountinfo";
/// The most symbolic links or bind mounts that are followed, because either can form a loop.
const INDIRECTIONS_MAX: usize = 40;

/// A directory lies below a mount point that has no file system mounted.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is below the mount point {}, which {} lists but which is not mounted; mount it, or remove the entry if the \
     disk is no longer used",
    .dir.display(), .point.display(), .listed_in.display()
)]
pub struct Unmounted {
    dir: PathBuf,
    point: PathBuf,
    listed_in: PathBuf,
}

/// A mount that the system is configured to have. Its paths are free of symbolic links.
#[derive(Debug)]
struct Listed {
    point: PathBuf,
    /// The directory that a bind mount shows.
    bind_source: Option<PathBuf>,
    file: PathBuf,
}

/// A mount that this process sees.
struct Mounted<'a> {
    id: &'a str,
    parent_id: &'a str,
    device: &'a str,
    /// The directory of the file system that appears at `point`.
    root: PathBuf,
    point: PathBuf,
}

/// Fails if `dir` would be created on another file system than the system intends. A list that cannot be read refuses
/// nothing. Blocks.
pub(crate) fn check(dir: &Path) -> Result<(), Unmounted> {
    let Some(mountinfo) = read(Path::new(MOUNTINFO)) else { return Ok(()) };
    let mut listed = parse_fstab(&read(Path::new(FSTAB)).unwrap_or_default());
    let units = fs::read_dir(UNIT_DIR).into_iter().flatten().flatten().map(|entry| entry.path());
    let mount_units = units.filter(|path| path.extension().is_some_and(|extension| extension == "mount"));
    listed.extend(mount_units.filter_map(|path| parse_unit(&read(&path)?, &path)));
    match missing_mount(resolve(dir), &listed, &mount_points(&mountinfo)) {
        Some(Listed { point, file, .. }) => {
            Err(Unmounted { dir: dir.to_owned(), point: point.clone(), listed_in: file.clone() })
        }
        None => Ok(()),
    }
}

fn read(path: &Path) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The listed mount that should hold `path`, if it is not mounted.
fn missing_mount<'a>(mut path: PathBuf, listed: &'a [Listed], mounted: &[PathBuf]) -> Option<&'a Listed> {
    for _ in 0..INDIRECTIONS_MAX {
        let above = listed.iter().filter(|entry| path.starts_with(&entry.point));
        let nearest = above.max_by_key(|entry| entry.point.components().count())?;
        let holders =
            mounted.iter().filter(|point| path.starts_with(point) && point.starts_with(&nearest.point));
        let Some(holder) = holders.max_by_key(|point| point.components().count()) else {
            return Some(nearest);
        };
        // Another file system holds the path, as a container's volume does below an entry that came with its image.
        if *holder != nearest.point {
            return None;
        }
        // A bind mount succeeds even if the disk of its source is missing.
        path = nearest.bind_source.as_ref()?.join(path.strip_prefix(holder).ok()?);
    }
    None
}

impl Listed {
    /// Returns `None` for an entry that cannot be missing or that names no directory.
    fn new(source: &Path, point: &Path, options: &str, file: &Path) -> Option<Self> {
        let is_bind = options.split(',').any(|option| matches!(option, "bind" | "rbind"));
        let bind_source = is_bind.then(|| resolve(source));
        let point = point.is_absolute().then(|| resolve(point))?;
        let can_be_missing = point != Path::new("/") && bind_source.as_ref() != Some(&point);
        can_be_missing.then(|| Self { point, bind_source, file: file.to_owned() })
    }
}

fn parse_fstab(text: &str) -> Vec<Listed> {
    let parse_line = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let source = fields.next().filter(|source| !source.starts_with('#'))?;
        let point = fields.next()?;
        if matches!(fields.next(), Some("swap" | "ignore")) {
            return None;
        }
        Listed::new(&unescape(source), &unescape(point), fields.next().unwrap_or_default(), Path::new(FSTAB))
    };
    text.lines().filter_map(parse_line).collect()
}

fn parse_unit(text: &str, file: &Path) -> Option<Listed> {
    let setting = |name: &str| {
        let mut assignments = text.lines().filter_map(|line| line.split_once('='));
        assignments.rfind(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    };
    let (source, point) = (Path::new(setting("What")?), Path::new(setting("Where")?));
    Listed::new(source, point, setting("Options").unwrap_or_default(), file)
}

/// The mount points in the text of `mountinfo`. It omits directories that are bound onto themselves, as systemd does
/// for a service's writable paths whether or not their disks are mounted.
fn mount_points(mountinfo: &str) -> Vec<PathBuf> {
    let mounts: Vec<_> = mountinfo.lines().filter_map(Mounted::parse).collect();
    let is_self_bind = |mount: &Mounted<'_>| {
        let parent = mounts.iter().find(|other| other.id == mount.parent_id && other.id != mount.id);
        parent.is_some_and(|parent| {
            let covered = mount.point.strip_prefix(&parent.point).map(|below| parent.root.join(below));
            parent.device == mount.device && covered.as_ref() == Ok(&mount.root)
        })
    };
    mounts.iter().filter(|mount| !is_self_bind(mount)).map(|mount| mount.point.clone()).collect()
}

impl<'a> Mounted<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<_> = line.split(' ').collect();
        let [id, parent_id, device, root, point] = *fields.first_chunk()?;
        Some(Self { id, parent_id, device, root: unescape(root), point: unescape(point) })
    }
}

/// Decodes octal escapes, such as `\040` for a space.
fn unescape(field: &str) -> PathBuf {
    let mut pieces = field.split('\\');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let escape = piece.split_at_checked(3);
        let decoded = escape.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 8).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or((b'\\', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    OsString::from_vec(bytes).into()
}

/// Makes `path` absolute and follows its symbolic links. Unlike `canonicalize`, it also follows a link whose target is
/// missing, which is the case for a link onto a missing disk.
fn resolve(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let (mut resolved, mut links_left) = (PathBuf::new(), INDIRECTIONS_MAX);
    push_resolved(&mut resolved, &absolute, &mut links_left);
    resolved
}

fn push_resolved(resolved: &mut PathBuf, path: &Path, links_left: &mut usize) {
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                resolved.pop();
            }
            _ => match resolved.join(component).read_link() {
                Ok(target) if *links_left > 0 => {
                    *links_left -= 1;
                    push_resolved(resolved, &target, links_left);
                }
                _ => resolved.push(component),
            },
        }
    }
}
