//! Objects: files and folder markers as S3 sees them, with their versions and locks.
//!
//! Unlike the native API, S3 allows a file `a` beside a directory `a/`. Links and mounts are not objects.

mod copy;
mod delete;
mod folders;
mod history;
mod lock;
mod native;
mod put;
mod read;
mod relabel;
mod update;

pub(crate) use crate::schema::s3::objects::etag_of;
pub(crate) use copy::{copy, unchanged_source};
pub(crate) use delete::{delete, expire};
pub(crate) use folders::{has_marker, has_only_folders, make_explicit};
pub(crate) use history::{clear, supersede};
pub(crate) use lock::{apply_default_retention, check_default_period, check_not_imported, is_locked};
pub(crate) use native::{
    check_rename, import_attributes, is_encrypted_by_default, mark_encrypted, retain_versions,
};
pub(crate) use put::{NewData, check_new_object, publish, put};
pub(crate) use read::{chunks, look_up, report_damaged};
pub(crate) use relabel::keep_state;
pub(crate) use update::update;
