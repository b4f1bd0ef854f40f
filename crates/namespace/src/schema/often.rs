//! Hot rows, which nearly every command reads or changes. A batch keeps them decoded, and encodes their final
//! values once at its end.

use super::values::{
    Counters, FeedRow, LogTimeRow, Row, SessionRow, StagingRow, TenantRow, TokenRow, UsageRow,
};

/// A decoded hot row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Often {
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

impl Often {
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
macro_rules! often {
    ($kind:ident) => {
        const IS_OFTEN: bool = true;

        fn to_often(&self) -> Option<$crate::schema::often::Often> {
            Some($crate::schema::often::Often::$kind(self.clone()))
        }

        fn of_often(row: $crate::schema::often::Often) -> Option<Self> {
            match row {
                $crate::schema::often::Often::$kind(row) => Some(row),
                _ => None,
            }
        }
    };
}
pub(super) use often;
