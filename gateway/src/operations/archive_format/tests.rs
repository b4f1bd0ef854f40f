//! Checks that other programs can read the generated archives.

use std::io::{Seek, SeekFrom, Write};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::*;

/// 2026-01-31T08:15:30Z
const MODIFIED_S: u64 = 1_769_847_330;

/// An entry's data: literal bytes, or a run of zeros written as a hole to save disk space.
#[derive(Clone, Copy)]
enum Content<'a> {
    Bytes(&'a [u8]),
    Zeros(u64),
}
use Content::{Bytes as Text, Zeros};

fn write(format: ArchiveFormat, to: &Path, entries: &[(&str, Content<'_>)]) {
    let mut file = std::fs::File::create(to).unwrap();
    let mut archive = Archive::new(format);
    for (name, content) in entries {
        let size = match content {
            Text(bytes) => bytes.len() as u64,
            Zeros(size) => *size,
        };
        file.write_all(&archive.entry_header(ArchiveEntry {
            name,
            size,
            modified_ms: MODIFIED_S * 1_000 + 999,
        }))
        .unwrap();
        match content {
            Text(bytes) => {
                // Feed the data in pieces, as a stream would.
                for piece in bytes.chunks(bytes.len() / 3 + 1) {
                    file.write_all(&archive.data(Bytes::copy_from_slice(piece)).concat()).unwrap();
                }
            }
            Zeros(size) => {
                // The hole also covers a zip file's block headers after the first.
                let headers = if format == ArchiveFormat::Zip { 5 * ((size - 1) / 65_535) } else { 0 };
                file.seek(SeekFrom::Current((size + headers) as i64)).unwrap();
            }
        }
        if !name.ends_with('/') {
            file.write_all(&archive.entry_footer()).unwrap();
        }
    }
    file.write_all(&archive.end()).unwrap();
}

/// Reads an archive with Python. Returns each entry's name, size, time and mode, and the text of short files.
fn read(format: ArchiveFormat, archive: &Path) -> Value {
    let script = match format {
        ArchiveFormat::Tar => {
            "
import tarfile, sys, json
with tarfile.open(sys.argv[1], 'r:') as t:
    print(json.dumps([[m.name + '/' * m.isdir(), m.size, int(m.mtime), oct(m.mode),
        t.extractfile(m).read().decode() if m.isfile() and m.size < 100 else None] for m in t]))"
        }
        ArchiveFormat::Zip => {
            "
import zipfile, sys, json, calendar, struct
with zipfile.ZipFile(sys.argv[1]) as z:
    def exact(m):
        at = m.extra.index(b'UT\\x05\\x00\\x01')
        seconds = struct.unpack('<i', m.extra[at + 5:at + 9])[0]
        assert calendar.timegm(m.date_time) == seconds - seconds % 2
        return seconds
    print(json.dumps([[m.filename, m.file_size, exact(m), oct(m.external_attr >> 16 & 0o7777),
        z.read(m).decode() if not m.is_dir() and m.file_size < 100 else None] for m in z.infolist()]))"
        }
    };
    let output = Command::new("python3").arg("-c").arg(script.trim_start()).arg(archive).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn python_reads_back_all_entries() {
    let dir = tempfile::tempdir().unwrap();
    let long = format!("{}/{}", "ä".repeat(120), "x".repeat(255));
    let exact = "n".repeat(100);
    let entries = [
        ("empty/", Text(b"")),
        ("empty file", Text(b"")),
        ("größe/数.txt", Text(b"hello")),
        (long.as_str(), Text(b"long")),
        (exact.as_str(), Text(b"exact")),
        // These sizes exceed the original header fields of zip and tar.
        // With block headers, these two take one byte less than zip's limit, and exactly the limit.
        ("below", Zeros(4_294_639_629)),
        ("at", Zeros(4_294_639_630)),
        ("5 GiB", Zeros(5 << 30)),
        ("9 GiB", Zeros(9 << 30)),
        ("the last", Text(b"behind them")),
    ];
    for format in [ArchiveFormat::Tar, ArchiveFormat::Zip] {
        let path = dir.path().join(format.extension());
        write(format, &path, &entries);
        let expected = entries.map(|(name, content)| match content {
            Text(text) if !name.ends_with('/') => {
                json!([name, text.len(), MODIFIED_S, "0o644", std::str::from_utf8(text).unwrap()])
            }
            Text(_) => json!([name, 0, MODIFIED_S, "0o755", null]),
            Zeros(size) => json!([name, size, MODIFIED_S, "0o644", null]),
        });
        assert_eq!(read(format, &path), json!(expected), "{format:?}");
    }
}

/// Reads as Java's `ZipInputStream` does: front to back, finding the end of an entry only by inflating it.
#[test]
fn zip_is_readable_without_its_index() {
    let script = "
import sys, struct, zlib
rest = open(sys.argv[1], 'rb').read()
while rest.startswith(b'PK\\3\\4'):
    flags, method, name, extra = struct.unpack('<6xHH16xHH', rest[:30])
    rest, data = rest[30 + name + extra:], b''
    if flags & 8:
        assert method == 8, 'only deflated entries may have a data descriptor'
        stream = zlib.decompressobj(-15)
        data = stream.decompress(rest)
        sizes = len(rest) - len(stream.unused_data), len(data)
        assert stream.unused_data[:16] == struct.pack('<4s3I', b'PK\\7\\10', zlib.crc32(data), *sizes)
        rest = stream.unused_data[16:]
    print(len(data), zlib.crc32(data))
assert rest.startswith(b'PK\\1\\2')";
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zip");
    let bytes: Vec<u8> = (0..200_000_u32).map(|n| (n % 251) as u8).collect();
    let files = [0, 1, 65_534, 65_535, 65_536, 131_070, 200_000].map(|size| &bytes[..size]);
    write(ArchiveFormat::Zip, &path, &files.map(|file| ("file", Text(file))));
    let output = Command::new("python3").args(["-c", script]).arg(&path).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let expected = files.map(|file| format!("{} {}\n", file.len(), crc32fast::hash(file)));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected.concat());
}

#[test]
fn system_tar_extracts_the_archive() {
    let dir = tempfile::tempdir().unwrap();
    let (path, to) = (dir.path().join("tar"), dir.path().join("to"));
    let long = format!("{}/{}", "ä".repeat(120), "x".repeat(255));
    write(
        ArchiveFormat::Tar,
        &path,
        &[("a/", Text(b"")), ("a/b", Text(&[7; 1_000])), (long.as_str(), Text(b"long"))],
    );
    std::fs::create_dir(&to).unwrap();
    let output = Command::new("tar").arg("-xf").arg(&path).arg("-C").arg(&to).output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(std::fs::read(to.join("a/b")).unwrap(), [7; 1_000]);
    assert_eq!(std::fs::read(to.join(long)).unwrap(), b"long");
}

#[test]
fn zip64_allows_over_65535_entries() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("many");
    let names: Vec<String> = (0..70_000).map(|n| format!("{n}")).collect();
    let entries: Vec<_> = names.iter().map(|name| (name.as_str(), Text(name.as_bytes()))).collect();
    write(ArchiveFormat::Zip, &path, &entries);
    let found = read(ArchiveFormat::Zip, &path);
    assert_eq!((found.as_array().unwrap().len(), &found[69_999][4]), (70_000, &json!("69999")));
}

#[test]
fn zip_index_stays_within_its_estimate() {
    let mut zip = Zip::default();
    let (name, size) = ("x".repeat(1_000), 9 << 30);
    for _ in 0..2 {
        zip.entry_header(ArchiveEntry { name: &name, size, modified_ms: 0 });
        zip.entry_footer();
    }
    let index_length = zip.end().len();
    // The zip64 end records take 98 bytes.
    assert_eq!(
        index_length,
        98 + 2 * index_bytes(ArchiveFormat::Zip, &name) - 8,
        "the first entry is at offset 0"
    );
}
