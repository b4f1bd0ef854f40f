//! Decides what to transfer and delete. Does no I/O.

pub mod backlog;
pub mod bases;
pub mod blocks;
pub mod copy_queue;
pub mod delta;
pub mod failures;
pub mod guard;
pub mod labels;
pub mod matcher;
pub mod parts;
pub mod patterns;
pub mod renamed;
pub mod shared_ranges;
pub mod sync;
pub mod young_files;

pub use hay_common::filter;
