//! Bound statement parameters. Caller-supplied data never appears in SQL text.

use std::error::Error;

use bytes::BytesMut;
use tokio_postgres::types::{IsNull, Kind, ToSql, Type, to_sql_checked};
use uuid::Uuid;

/// One column value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    /// `uuid`
    Id(Uuid),
    /// `bytea`
    Bytes(Vec<u8>),
    /// `bigint`
    Number(i64),
    /// `text`
    Text(String),
    /// `boolean`
    Bool(bool),
    /// An array of one of the other types.
    Array(Vec<Value>),
    /// NULL
    Null,
}

impl Value {
    /// Converts a count or a timestamp. Saturates at `i64::MAX`, which real values do not approach.
    pub fn number(number: u64) -> Self {
        Self::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl ToSql for Value {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self {
            Self::Id(value) => value.to_sql(kind, out),
            Self::Bytes(value) => value.as_slice().to_sql(kind, out),
            Self::Number(value) => value.to_sql(kind, out),
            Self::Text(value) => value.to_sql(kind, out),
            Self::Bool(value) => value.to_sql(kind, out),
            Self::Array(values) => values.to_sql(kind, out),
            Self::Null => Ok(IsNull::Yes),
        }
    }

    fn accepts(kind: &Type) -> bool {
        let element = match kind.kind() {
            Kind::Array(element) => element,
            _ => kind,
        };
        [Type::UUID, Type::BYTEA, Type::INT8, Type::TEXT, Type::BOOL].contains(element)
    }

    to_sql_checked!();
}
