//! Rows that nearly every command reads or changes. A batch of commands has them decoded, and encodes what they have become once, when it
//! is through.

use super::values::{
    Counters, FeedRow, LogTimeRow, Row, SessionRow, StagingRow, TenantRow, TokenRow, UsageRow,
};

/// One of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Often {
    /// The log time.
    LogTime(LogTimeRow),
    /// The counters.
    Counters(Counters),
    /// Who is behind a token.
    Token(TokenRow),
    /// A tenant.
    Tenant(TenantRow),
    /// What it uses.
    Usage(UsageRow),
    /// The end of its feed.
    Feed(FeedRow),
    /// A session.
    Session(SessionRow),
    /// How much is staged.
    Staging(StagingRow),
}

impl Often {
    /// As it is stored.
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

/// What [`Row`] asks of such a row.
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
