//! Tests of chunking policies.

use crate::model::chunking_suite::check_chunking;
use crate::rows::MemoryRows;

#[test]
fn chunking_conformance() {
    check_chunking(&mut MemoryRows::new());
}
