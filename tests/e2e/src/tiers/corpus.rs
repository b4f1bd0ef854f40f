//! Real files of this machine, as a directory of symlinks.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::{regular_files, sha256_hex};

pub struct RealFile {
    /// The symlink's name.
    pub name: String,
    pub source: PathBuf,
    pub bytes: u64,
}

pub struct Corpus {
    dir: TempDir,
    pub files: Vec<RealFile>,
}

impl Corpus {
    /// Takes distinct files in a fixed order, until they have `total_bytes`. They come from `HAY_CORPUS_DIR`, or
    /// else from `/usr` and the Rust toolchain.
    pub fn collect(total_bytes: u64) -> Self {
        let sysroot = Command::new("rustc").args(["--print", "sysroot"]).output().unwrap().stdout;
        let sysroot = String::from_utf8(sysroot).unwrap();
        // Programs and libraries come first, because the other directories have mostly tiny files.
        let defaults = ["/usr/bin", "/usr/lib", sysroot.trim(), "/usr"].map(PathBuf::from);
        let roots = match std::env::var_os("HAY_CORPUS_DIR") {
            Some(dir) => vec![std::path::absolute(dir).unwrap()],
            None => defaults.to_vec(),
        };
        let candidates = roots.iter().flat_map(|root| {
            regular_files(root).into_iter().map(|file| (root.join(file.relative), file.bytes))
        });

        let mut corpus = Self { dir: tempfile::tempdir().unwrap(), files: Vec::new() };
        let (mut seen, mut found_bytes) = (BTreeSet::new(), 0);
        for (source, bytes) in candidates.filter(|(_, bytes)| (1..total_bytes / 10).contains(bytes)) {
            if !hash_of_start(&source).is_some_and(|hash| seen.insert((bytes, hash))) {
                continue;
            }
            let name = format!("{:06}", corpus.files.len());
            std::os::unix::fs::symlink(&source, corpus.dir.path().join(&name)).unwrap();
            corpus.files.push(RealFile { name, source, bytes });
            found_bytes += bytes;
            if found_bytes >= total_bytes {
                return corpus;
            }
        }
        panic!(
            "{roots:?} have only {found_bytes} of {total_bytes} bytes; set HAY_CORPUS_DIR to a larger directory"
        );
    }

    pub fn dir(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }
}

/// `None` if the file is unreadable.
fn hash_of_start(path: &Path) -> Option<String> {
    let mut start = Vec::new();
    std::fs::File::open(path).ok()?.take(4_096).read_to_end(&mut start).ok()?;
    Some(sha256_hex(&start))
}
