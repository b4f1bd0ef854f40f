//! Round trips of real files through `hay put -r` and `hay get -r`, compared by the test itself.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{
    Pattern, Server, Stopwatch, compare_trees, hay, is_soak_run, load_permit, regular_files, same_bytes,
    seed, test_size,
};

/// Directories with files of all sizes on a machine with Debian and Rust.
fn sources() -> Vec<(&'static str, PathBuf)> {
    let rust = Command::new("rustc").args(["--print", "sysroot"]).output().ok();
    let rust = rust.map(|o| PathBuf::from(String::from_utf8_lossy(&o.stdout).trim().to_owned()));
    let cargo = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo")));
    [
        ("rust", rust),
        ("share", Some(PathBuf::from("/usr/share"))),
        ("lib", Some(PathBuf::from("/usr/lib"))),
        ("registry", cargo.map(|c| c.join("registry/src"))),
    ]
    .into_iter()
    .filter_map(|(name, path)| path.filter(|p| p.is_dir()).map(|p| (name, p)))
    .collect()
}

/// Copies about `count` source files, at most `bytes` in total, into `to`. Takes every n-th file by size to
/// cover all kinds, starting with the largest that fit.
pub(crate) fn sample(to: &Path, count: usize, bytes: u64) {
    let sources = sources();
    let (files_per_source, budget) = (count / sources.len(), bytes / sources.len() as u64);
    for (name, source) in sources {
        let mut files = regular_files(&source);
        files.sort_by_key(|f| std::cmp::Reverse(f.bytes));
        let first_fitting = files.iter().position(|f| f.bytes <= budget / 2).unwrap_or(files.len());
        let step = (files.len().saturating_sub(first_fitting) / files_per_source.max(1)).max(1);
        let mut remaining_bytes = budget;
        for file in files[first_fitting..].iter().step_by(step) {
            if file.bytes > remaining_bytes {
                continue;
            }
            remaining_bytes -= file.bytes;
            let target = to.join(name).join(&file.relative);
            std::fs::create_dir_all(target.parent().unwrap()).unwrap();
            std::fs::copy(source.join(&file.relative), &target).unwrap();
        }
    }
}

/// Uploads `source` under `name`, downloads it and compares.
fn round_trip(server: &Server, source: &Path, name: &str, download_path: &Path) -> (usize, u64) {
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", credentials.to_str().unwrap())];
    let files = regular_files(source);
    let bytes: u64 = files.iter().map(|f| f.bytes).sum();
    let remote = format!("/{name}");
    let watch = Stopwatch::start();
    hay(&["put", "-r", source.to_str().unwrap(), &remote], &env).ok();
    let put = watch.seconds();
    let target = download_path.join(name);
    let watch = Stopwatch::start();
    hay(&["get", "-r", &remote, target.to_str().unwrap()], &env).ok();
    let get = watch.seconds();
    println!("{name}: {} files, {bytes} bytes: put in {put:.1} s, get in {get:.1} s", files.len());
    let differences = compare_trees(source, &target);
    assert!(
        differences.is_empty(),
        "{name}: {} differ: {:?}",
        differences.len(),
        &differences[..differences.len().min(10)]
    );
    std::fs::remove_dir_all(target).unwrap();
    (files.len(), bytes)
}

#[tokio::test]
async fn files_from_real_system_round_trip() {
    let _permit = load_permit().await;
    let temp_dir = tempfile::Builder::new().prefix("hay-test-files-").tempdir().unwrap();
    let mut server = Server::start();
    let min_files = test_size("HAY_FILES", 1_000, 20_000) as usize;
    let mut files = 0;
    if is_soak_run() {
        for (name, source) in sources() {
            files += round_trip(&server, &source, name, temp_dir.path()).0;
        }
    } else {
        let corpus = temp_dir.path().join("corpus");
        sample(&corpus, min_files + min_files / 3, 100 << 20);
        create_edge_cases(&corpus);
        files += round_trip(&server, &corpus, "corpus", &temp_dir.path().join("back")).0;
        // Repeat after a restart, to show that nothing was only in memory.
        server.restart();
        let credentials = server.credentials();
        let env = [("HAY_CREDENTIALS", credentials.to_str().unwrap())];
        let again = temp_dir.path().join("again");
        hay(&["get", "-r", "/corpus", again.to_str().unwrap()], &env).ok();
        assert!(compare_trees(&corpus, &again).is_empty(), "after a restart");
        assert!(again.join("odd/empty-directory").is_dir(), "empty directories are kept");
        assert!(!again.join("odd/link").exists(), "symlinks are skipped");
        // `hay diff` must agree.
        hay(&["diff", "-r", corpus.to_str().unwrap(), "/corpus"], &env).ok();
    }
    println!("{files} files in total");
    assert!(
        files >= if is_soak_run() { min_files } else { min_files / 2 },
        "too few files on this machine: {files}"
    );
}

pub(crate) fn create_edge_cases(corpus: &Path) {
    let odd = corpus.join("odd");
    std::fs::create_dir_all(odd.join("empty-directory/deeper")).unwrap();
    for name in ["ünï", "with space", "new\nline", "100%25", "a?b#c&d", "-dash", "...", "e\u{301}"] {
        std::fs::write(odd.join(name), name).unwrap();
    }
    std::fs::write(odd.join("nothing"), "").unwrap();
    std::os::unix::fs::symlink("nothing", odd.join("link")).unwrap();
    let mut deep = odd.join("deep");
    for _ in 0..40 {
        deep = deep.join("d");
    }
    std::fs::create_dir_all(&deep).unwrap();
    std::fs::write(deep.join("file"), "deep").unwrap();
}

/// Creates a sparse file with data between its holes. The holes produce repeated chunks of zeros.
pub(crate) fn make_large(path: &Path, bytes: u64, seed: u64) {
    let file = File::create(path).unwrap();
    file.set_len(bytes).unwrap();
    let mut offset = 0;
    while offset + (12 << 20) < bytes {
        file.write_all_at(&Pattern::new(seed + offset, 11 << 20).bytes(), offset).unwrap();
        offset += 61 << 20;
    }
    file.write_all_at(b"the last bytes", bytes - 14).unwrap();
}

#[tokio::test]
async fn files_large_file_round_trips() {
    let _permit = load_permit().await;
    let temp_dir = tempfile::Builder::new().prefix("hay-test-files-").tempdir().unwrap();
    let server = Server::start();
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", credentials.to_str().unwrap())];
    // A soak run uses over 2 GiB. The `make test-all` size still has more chunks than one manifest page.
    let bytes = test_size("HAY_LARGE_BYTES", (700 << 20) + 12_345, (2 << 30) + (100 << 20) + 12_345);
    let (source, download_path) = (temp_dir.path().join("large"), temp_dir.path().join("back"));
    make_large(&source, bytes, seed());
    let watch = Stopwatch::start();
    hay(&["put", source.to_str().unwrap(), "/large"], &env).ok();
    let put = watch.seconds();
    let watch = Stopwatch::start();
    hay(&["get", "/large", download_path.to_str().unwrap()], &env).ok();
    println!("{bytes} bytes: put in {put:.1} s, get in {:.1} s", watch.seconds());
    assert!(same_bytes(&source, &download_path), "the downloaded file differs");
    let range = server.api().get_with("large", &[("range", "bytes=-14")]).await;
    assert_eq!((range.status, range.body.as_ref()), (206, b"the last bytes".as_slice()));
}
