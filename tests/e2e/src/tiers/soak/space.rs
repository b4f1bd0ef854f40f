//! Compares the status with what the disks and the bucket really hold.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::site::{SERVERS, Site, text};
use crate::harness::regular_files;
use crate::tiers::admin::list;

const SUPERBLOCK_BYTES: usize = 4096;
/// Allows for records that end in zeros, which [`used_bytes`] does not count.
const TOLERANCE_BYTES: u64 = 256;

fn volume_directory(site: &Site, node: &Value) -> PathBuf {
    let n = SERVERS.iter().position(|name| node["rack"] == *name).unwrap();
    match text(&node["tier"]) {
        "hot" => site.server_dirs[n].path("ssd/volume"),
        "warm" => site.server_dirs[n].path("hdd/volume"),
        _ => site.cluster.directory(SERVERS[n]).join("cold"),
    }
}

/// The data file of each volume in a directory.
fn volume_files(directory: &Path) -> BTreeMap<u64, PathBuf> {
    let id = |name: &Path| name.file_name()?.to_str()?.strip_suffix(".vol")?.parse().ok();
    let names = regular_files(directory).into_iter().map(|file| file.relative);
    names.filter_map(|name| Some((id(&name)?, directory.join(name)))).collect()
}

/// The length of a data file without the zeros that a writable volume keeps ahead of its end.
fn used_bytes(path: &Path) -> u64 {
    const ZEROS: [u8; SUPERBLOCK_BYTES] = [0; SUPERBLOCK_BYTES];
    let bytes = std::fs::read(path).unwrap_or_default();
    let blocks =
        bytes.chunks(ZEROS.len()).rposition(|block| *block != ZEROS[..block.len()]).map_or(0, |at| at + 1);
    let end = bytes[..bytes.len().min(blocks * ZEROS.len())].iter().rposition(|byte| *byte != 0);
    end.map_or(0, |at| (at + 1).next_multiple_of(8).max(SUPERBLOCK_BYTES) as u64)
}

/// Checks that every volume file is a replica, or a stale file that the status names. The cold tier has none of
/// the latter.
pub fn check_volume_files(site: &Site, status: &Value) -> Result<(), String> {
    let volumes = site.admin.volumes();
    for node in list(&status["nodes"]) {
        let directory = volume_directory(site, node);
        let is_member = |id: &u64| {
            let mut members =
                volumes.iter().filter(|volume| volume["id"] == *id).flat_map(|v| list(&v["members"]));
            members.any(|member| member["node"] == node["node"])
        };
        let stale: Vec<u64> = volume_files(&directory).into_keys().filter(|id| !is_member(id)).collect();
        let warning =
            format!("{} holds stale replica files of {} volumes", text(&node["address"]), stale.len());
        let is_listed = list(&status["warnings"]).iter().any(|found| text(found).starts_with(&warning));
        if !stale.is_empty() && (!is_listed || node["tier"] == "cold") {
            return Err(format!("{} has files of the volumes {stale:?}: {status}", directory.display()));
        }
    }
    Ok(())
}

/// Checks the size of each tier, and the total of the status, against the files and objects.
pub fn check_sizes(site: &Site, status: &Value) -> Result<(), String> {
    let (nodes, volumes) = (list(&status["nodes"]), site.admin.volumes());
    let compare = |what: &str, reported: &Value, found: u64| {
        let is_equal =
            reported.as_u64().is_some_and(|bytes| (found..=found + TOLERANCE_BYTES).contains(&bytes));
        if is_equal { Ok(()) } else { Err(format!("{what} is {reported} instead of {found}: {status}")) }
    };
    let bucket_bytes = site.bucket.archive_bytes();
    for usage in list(&site.admin.get("tiers")?["tiers"]) {
        let in_directories = |name: &str| {
            let directories = site.server_dirs.iter().map(|dirs| dirs.path(name));
            let parts =
                directories.flat_map(|directory| [directory.join("volume"), directory.join("promoted")]);
            parts.flat_map(|part| volume_files(&part).into_values()).map(|path| used_bytes(&path)).sum()
        };
        let (tier, reported) = (text(&usage["tier"]), &usage["used_bytes"]);
        let found = match tier {
            "hot" => in_directories("ssd"),
            "warm" => in_directories("hdd"),
            _ => bucket_bytes,
        };
        compare(&format!("the size of the {tier} tier"), reported, found)?;
    }

    // The total counts the largest replica of each volume.
    let file_bytes = |id: &Value, member: &Value| {
        let node = nodes.iter().find(|node| node["node"] == member["node"])?;
        volume_files(&volume_directory(site, node)).get(&id.as_u64()?).map(|path| used_bytes(path))
    };
    let on_disks = volumes.iter().filter(|volume| volume["tier"] != "cold").filter_map(|volume| {
        list(&volume["members"]).iter().filter_map(|member| file_bytes(&volume["id"], member)).max()
    });
    compare("total_bytes", &status["space"]["total_bytes"], on_disks.sum::<u64>() + bucket_bytes)?;
    check_leftovers(site, nodes)
}

/// Checks, once all files are deleted and collected, that the status explains why each remaining byte is there.
pub fn check_causes(site: &Site, status: &Value) -> Result<(), String> {
    let bytes = |name: &str| status["space"][name].as_u64().unwrap_or_else(|| panic!("no {name}: {status}"));
    let explained = bytes("garbage_bytes") + bytes("orphan_bytes") + bytes("overhead_bytes");
    let orphans: u64 = site.admin.volumes().iter().filter_map(|volume| volume["needles"].as_u64()).sum();
    let is_explained = explained == bytes("total_bytes") && (orphans > 0) == (bytes("orphan_bytes") > 0);
    if is_explained { Ok(()) } else { Err(format!("{orphans} needles remain: {status}")) }
}

/// Checks for files that no size in the status covers: an index without its object, and a file without its volume
/// or from an unfinished rewrite.
fn check_leftovers(site: &Site, nodes: &[Value]) -> Result<(), String> {
    let names = site.bucket.archive_files();
    let object_of = |index: &Path| index.with_extension("").with_extension("");
    let mut leftovers: Vec<PathBuf> =
        names.iter().filter(|name| !names.contains(&object_of(name))).cloned().collect();
    for directory in nodes.iter().map(|node| volume_directory(site, node)) {
        let volumes = volume_files(&directory);
        let is_leftover = |name: &Path| {
            // A kill while a volume is created leaves its state file. The server keeps it, because it looks the
            // same as that of a lost data file. `hay fsck` notes it.
            let (id, kind) = name.to_str()?.split_once('.').filter(|(_, kind)| *kind != "state")?;
            Some(
                !volumes.contains_key(&id.parse().ok()?)
                    || kind.starts_with("anew")
                    || kind.starts_with("replaced"),
            )
        };
        let files =
            regular_files(&directory).into_iter().filter(|file| is_leftover(&file.relative) == Some(true));
        leftovers.extend(files.map(|file| directory.join(file.relative)));
    }
    if leftovers.is_empty() { Ok(()) } else { Err(format!("these files belong to nothing: {leftovers:?}")) }
}
