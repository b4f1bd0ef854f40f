//! The options that a client adds to each of its writes.

use hay_api as api;
use reqwest::RequestBuilder;

/// The options of `X-Haystore-Write` (docs/reference/http.md). See [`crate::Client::with_write_options`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteOptions {
    /// A program saves the file, which keeps its grants, type, tags and headers.
    pub edit: bool,
    /// A new, empty file only reserves its name.
    pub placeholder: bool,
    /// A rename fails if its target requires more encryption.
    pub encrypted: bool,
    /// A write fails instead of following a link. Sent as [`api::NO_FOLLOW_HEADER`].
    pub no_follow: bool,
    /// A write, rename or deletion fails instead of entering a shared namespace. Implies `no_follow`.
    pub no_follow_mounts: bool,
    /// The id that the entry or its directory must have.
    pub anchor: Option<String>,
    /// The id of a file, and the holder that must still have its locks.
    pub lease: Option<(String, u64)>,
    /// The run of a mirror. The write fails unless that run [holds the fence](crate::Client::claim_fence) of its path.
    pub mirror: Option<u64>,
    /// Lets the caller repeat or [settle](crate::Client::settle_write) the write. The client then serves only that write.
    pub idempotency_key: Option<String>,
}

impl WriteOptions {
    pub(super) fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        let request = match (self.no_follow_mounts, self.no_follow) {
            (true, _) => request.header(api::NO_FOLLOW_HEADER, api::NO_FOLLOW_MOUNTS),
            (false, true) => request.header(api::NO_FOLLOW_HEADER, "true"),
            (false, false) => request,
        };
        let flags = [(self.edit, "edit"), (self.placeholder, "placeholder"), (self.encrypted, "encrypted")];
        let mut options: Vec<String> =
            flags.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| (*name).to_owned()).collect();
        options.extend(self.anchor.as_ref().map(|id| format!("anchor={id}")));
        options.extend(self.lease.as_ref().map(|(id, holder)| format!("lease={id}.{holder}")));
        options.extend(self.mirror.map(|run| format!("mirror={run}")));
        if options.is_empty() {
            request
        } else {
            request.header(api::WRITE_OPTIONS_HEADER, options.join(","))
        }
    }
}
