//! Lists and reads stored files, and combines small requests.

pub mod batch;
pub mod chunk_list;
pub mod download;
pub mod entries;
pub mod history;
pub mod labels;
pub mod lost;
pub mod scan;
