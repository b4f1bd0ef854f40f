//! The stored chunking policies of a tenant's tree (docs/design/large-files.md).

use hay_common::chunking::Chunking;
use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::said::Said;
use super::values::Row;

/// The key of a tree's `ChunkingRow`.
pub fn chunking(tenant: TenantId) -> Key {
    key(Family::Chunking, &[tenant.as_bytes()])
}

/// A tree's chunking policies. The row exists only while there is at least one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChunkingRow {
    /// The per-directory policies, ordered by path.
    pub directories: Vec<Said<Chunking>>,
}

impl Row for ChunkingRow {
    const NAME: &'static str = "chunking";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_chunking() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let tenant = TenantId::from_random(u128::MAX / 15 * 2);
        assert_eq!(hex(chunking(tenant)), "852222222222224222a222222222222222");
        let said = |path: &str, how| Said { path: path.to_owned(), how, set_ms: 7 };
        let directories = vec![said("", Chunking::Content), said("a/", Chunking::Fixed)];
        let row = ChunkingRow { directories };
        assert_eq!(hex(row.encode()), "010200010702612f0007");
        assert_eq!(ChunkingRow::decode(&row.encode()), Ok(row));
    }
}
