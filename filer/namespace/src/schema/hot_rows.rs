//! Hot rows, which nearly every command reads or changes. A batch keeps them decoded, and encodes their final
//! values once at its end.

use super::values::{
    Counters, FeedRow, LogTimeRow, Row, SessionRow, StagingRow, TenantRow, TokenRow, UsageRow,
};

/// A decoded hot row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HotRow {
    LogTime(LogTimeRow),
    Counters(Counters),
    /// A token's principal.
    Token(TokenRow),
    Tenant(TenantRow),
    /// A tenant's usage.
    Usage(UsageRow),
    /// The range of a tenant's change numbers.
    Feed(FeedRow),
    Session(SessionRow),
    /// The totals of the staged contents.
    Staging(StagingRow),
}

impl HotRow {
    /// Encodes the row for storage.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::LogTime(row) => row.encode(),
            Self::Counters(row) => row.encode(),
            Self::Token(row) => row.encode(),
            Self::Tenant(row) => row.encode(),
            Self::Usage(row) => row.encode(),
            Self::Feed(row) => row.encode(),
            Self::Session(row) => row.encode(),
            Self::Staging(row) => row.encode(),
        }
    }
}

/// Implements the hot-row items of [`Row`].
macro_rules! hot_row {
    ($kind:ident) => {
        const IS_HOT: bool = true;

        fn to_hot(&self) -> Option<$crate::schema::hot_rows::HotRow> {
            Some($crate::schema::hot_rows::HotRow::$kind(self.clone()))
        }

        fn from_hot(row: $crate::schema::hot_rows::HotRow) -> Option<Self> {
            match row {
                $crate::schema::hot_rows::HotRow::$kind(row) => Some(row),
                _ => None,
            }
        }
    };
}
pub(super) use hot_row;
