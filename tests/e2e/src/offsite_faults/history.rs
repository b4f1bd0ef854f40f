//! One off-site copy with two bases, written once for all tests that only need a bucket.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::LazyLock;

use super::site::{FILE_BYTES, Files, Site, content, wait_collected};

/// A path and its new content, or `None` to delete it.
type Change = (&'static str, Option<Vec<u8>>);

/// The writes of each round. A point follows each, and the last two are only in commands, not in a base.
/// The fixture depends on them.
fn rounds() -> [Vec<Change>; 4] {
    let file = |label| Some(content(label, FILE_BYTES));
    [
        vec![("deleted", file("deleted")), ("replaced", file("old"))],
        vec![
            ("deleted", None),
            ("replaced", file("new")),
            ("text", Some(b"a line of text\n".repeat(10_000))),
        ],
        vec![
            ("dir/small", Some(content("small", 100))),
            ("empty", Some(Vec::new())),
            ("dir/file", file("file")),
        ],
        vec![("last", Some(content("last", 70_000)))],
    ]
}

/// The files after this many rounds.
pub fn files_after(count: usize) -> Files {
    let absent = rounds().into_iter().flatten().map(|(path, _)| (path, None));
    let mut files = Files::default();
    files.0.extend(absent.chain(rounds()[..count].concat()).map(|(path, bytes)| (path.to_owned(), bytes)));
    files
}

pub struct History {
    key: Vec<u8>,
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The time of a point after each round.
    pub times: Vec<String>,
}

pub static HISTORY: LazyLock<History> = LazyLock::new(|| {
    let (site, mut times) = (Site::on_directory(), Vec::new());
    let mut server = site.ship("store", &[]);
    for (round, writes) in rounds().into_iter().enumerate() {
        for (path, bytes) in writes {
            Files::default().set(&server.endpoint(), path, bytes);
        }
        if round == 1 {
            wait_collected(&server, 2);
            // Each start begins a base.
            server.restart();
            site.wait_prunable();
        } else {
            site.wait_point();
        }
        times.push(site.time("newest"));
    }
    // A missing point is noticed only if a later one exists.
    site.wait_number(site.last_point() + 1);
    server.kill();
    let read = |name: &str| fs::read(site.path(name)).unwrap();
    let objects = site.objects("").into_iter().map(|name| (name.clone(), read(&name))).collect();
    History { key: read("cluster.key"), objects, times }
});

impl History {
    /// The data object with the file `last`, which is the largest.
    pub fn last_data_object(&self) -> &str {
        let data = self.objects.iter().filter(|(name, _)| name.contains("/data/"));
        data.max_by_key(|(_, bytes)| bytes.len()).unwrap().0
    }
}

impl Site {
    pub fn with_history(self) -> Self {
        let key = fs::File::options().write(true).create_new(true).mode(0o600).open(self.path("cluster.key"));
        key.unwrap().write_all(&HISTORY.key).unwrap();
        HISTORY.objects.iter().for_each(|(name, bytes)| self.set_object(name, bytes));
        self
    }
}
