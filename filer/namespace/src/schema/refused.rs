//! The recent volume of a tenant's refused and interrupted uploads.

use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::values::Row;
use crate::limits::REFUSED_BYTES_WINDOW;

/// The key of the `RefusedRow` of the tenant that sent the uploads.
pub fn refused_uploads_key(tenant: TenantId) -> Key {
    key(Family::Refused, &[tenant.as_bytes()])
}

/// Refused bytes, counted in the current and the previous time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RefusedRow {
    /// The start of the current window, on the replicated clock.
    pub since_ms: u64,
    /// Bytes in the current window.
    pub bytes: u64,
    /// Bytes in the previous window.
    pub previous_bytes: u64,
}

impl RefusedRow {
    /// Advances the windows to `log_ms`, dropping bytes older than two windows.
    #[must_use]
    pub fn at(self, log_ms: u64) -> Self {
        let span_ms = REFUSED_BYTES_WINDOW.as_millis() as u64;
        match log_ms.saturating_sub(self.since_ms) / span_ms {
            0 => self,
            1 => Self { since_ms: self.since_ms + span_ms, bytes: 0, previous_bytes: self.bytes },
            _ => Self { since_ms: log_ms, bytes: 0, previous_bytes: 0 },
        }
    }

    /// The total of both windows.
    pub fn sum(&self) -> u64 {
        self.bytes.saturating_add(self.previous_bytes)
    }
}

impl Row for RefusedRow {
    const NAME: &'static str = "refused";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_refused_bytes() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        // `u128::MAX / 15 * 2` is the hex digit 2, repeated.
        let tenant = TenantId::from_random(u128::MAX / 15 * 2);
        assert_eq!(hex(refused_uploads_key(tenant)), "842222222222224222a222222222222222");
        let row = RefusedRow { since_ms: 300, bytes: 5, previous_bytes: 301 };
        assert_eq!(hex(row.encode()), "01ac0205ad02");
        assert_eq!(RefusedRow::decode(&row.encode()), Ok(row));
    }

    #[test]
    fn refused_bytes_expire_after_two_windows() {
        let span_ms = REFUSED_BYTES_WINDOW.as_millis() as u64;
        let row = RefusedRow { since_ms: 7, bytes: 5, previous_bytes: 3 };
        for (ms, sum) in
            [(0, 8), (7, 8), (6 + span_ms, 8), (7 + span_ms, 5), (7 + 2 * span_ms, 0), (u64::MAX, 0)]
        {
            assert_eq!(row.at(ms).sum(), sum, "after {ms} ms");
        }
    }
}
