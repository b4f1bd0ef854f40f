//! The stored chunking policies of a tenant's tree (docs/design/contents.md).

use hay_common::chunking::Chunking;
use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::policy::DirectoryPolicy;
use super::values::Row;

/// The key of a tree's `ChunkingRow`.
pub fn chunking(tenant: TenantId) -> Key {
    key(Family::Chunking, &[tenant.as_bytes()])
}

/// A tree's chunking policies. The row exists only while there is at least one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChunkingRow {
    /// The per-directory policies, ordered by path.
    pub directories: Vec<DirectoryPolicy<Chunking>>,
}

impl Row for ChunkingRow {
    const NAME: &'static str = "chunking";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_chunking() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        // `u128::MAX / 15 * 2` is the hex digit 2, repeated.
        let tenant = TenantId::from_random(u128::MAX / 15 * 2);
        assert_eq!(hex(chunking(tenant)), "852222222222224222a222222222222222");
        let policy = |path: &str, value| DirectoryPolicy { path: path.to_owned(), value, set_ms: 7 };
        let directories = vec![policy("", Chunking::Content), policy("a/", Chunking::Fixed)];
        let row = ChunkingRow { directories };
        assert_eq!(hex(row.encode()), "010200010702612f0007");
        assert_eq!(ChunkingRow::decode(&row.encode()), Ok(row));
    }
}
