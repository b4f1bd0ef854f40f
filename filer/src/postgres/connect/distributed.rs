//! The session settings of the distributed mode. PostgreSQL accepts them too.

use crate::limits::POSTGRES_STATEMENT_TIMEOUT;

/// A node that is cut off from the others still answers `SELECT 1`. No row has this key, so no lock delays the read.
pub(in crate::postgres) const HEALTH_CHECK: &str = "SELECT 1 FROM haystore_rows WHERE key = ''";

/// The session settings that every database must accept.
pub(in crate::postgres) fn settings() -> String {
    let ms = POSTGRES_STATEMENT_TIMEOUT.as_millis();
    format!(
        "SET standard_conforming_strings = on; SET statement_timeout = {ms}; \
         SET default_transaction_isolation = 'serializable'"
    )
}

/// The session settings that only some databases have.
pub(in crate::postgres) fn optional_settings() -> [String; 5] {
    let ms = POSTGRES_STATEMENT_TIMEOUT.as_millis();
    [
        format!("SET idle_in_transaction_session_timeout = {ms}"),
        "SET synchronous_commit = on".to_owned(),
        // A scan of the whole table would conflict with every writer.
        "SET enable_seqscan = off".to_owned(),
        "SET jit = off".to_owned(),
        // YugabyteDB would otherwise not keep the keys in order.
        "SELECT set_config(name, 'off', false) FROM pg_settings WHERE name = 'yb_use_hash_splitting_by_default'"
            .to_owned(),
    ]
}
