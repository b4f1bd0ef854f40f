//! The fixed limits of this crate. The caller supplies those of a check, in [`crate::Limits`].

/// The matching steps that one evaluation of an S3 policy may take. A request that needs more is denied.
pub(crate) const MATCH_STEPS_MAX: u32 = 200_000;
