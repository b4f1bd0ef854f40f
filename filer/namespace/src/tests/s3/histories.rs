//! Runs the random S3 histories in memory. The filer's tests run them on the other engines.

use crate::model::s3_suite::S3History;
use crate::rows::MemoryRows;

#[test]
fn versions_and_parts_match_the_model_until_everything_is_deleted() {
    for seed in 0..3 {
        let mut rows = MemoryRows::new();
        let mut history = S3History::new(&mut rows, seed);
        history.run(150);
        if seed == 0 {
            history.expire_upload();
        }
        history.run(50);
        history.delete_everything();
    }
}

#[test]
fn versions_and_parts_match_the_model_until_the_tenant_is_deleted() {
    for seed in 3..6 {
        let mut rows = MemoryRows::new();
        let mut history = S3History::new(&mut rows, seed);
        history.run(200);
        history.delete_tenant();
    }
}
