//! Objects: files and folder markers as S3 sees them, with their versions and locks.
//!
//! Unlike the native API, S3 allows a file `a` beside a directory `a/`. Links and mounts are not objects.

pub(crate) mod copy;
pub(crate) mod delete;
mod folders;
pub(crate) mod put;
pub(crate) mod read;
pub(crate) mod update;

pub(crate) use copy::{copy, unchanged_source};
pub(crate) use delete::{delete, expire};
pub(crate) use folders::has_only_folders;
pub(crate) use put::{NewData, check_new_object, publish, put};
pub(crate) use read::{chunks, report_damaged};
pub(crate) use update::{confirm_acl, update};
