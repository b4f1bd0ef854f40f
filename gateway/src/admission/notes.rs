//! What the layers of the gateway find out about a request, for its record.

use std::sync::Arc;

use hay_common::error::Failure;
use hay_s3::operation::Operation;

use crate::activity::Tally;

#[derive(Default)]
pub(crate) struct Notes {
    /// `None` until the sender is authenticated.
    pub(crate) tally: Option<Arc<Tally>>,
    /// The access key that the sender's credentials come from.
    pub(crate) key_name: Option<Arc<str>>,
    /// The id of a public link or a native presigned URL whose signature is valid.
    pub(crate) link: Option<u64>,
    /// The sender has only a URL, so its request can fail before its access is checked.
    pub(crate) has_only_url: bool,
    /// Every item of a batch was refused, although the status says success.
    pub(crate) has_only_refusals: bool,
    pub(crate) operation: Option<OperationName>,
    /// The bucket, if the host name selects it.
    pub(crate) host_bucket: Option<String>,
    /// The key, if a form has it.
    pub(crate) form_key: Option<String>,
    pub(crate) error: Option<NotedError>,
    /// Such a request is meant to take long.
    pub(crate) is_long_poll: bool,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum OperationName {
    Native(&'static str),
    S3(Operation),
}

pub(crate) struct NotedError {
    /// As the client gets it.
    pub(crate) code: &'static str,
    /// The status that the error has as an HTTP response.
    pub(crate) status: u16,
    /// Set only for a fault of the server. Other messages can quote the request's credentials.
    pub(crate) server_fault: Option<String>,
}

impl Notes {
    /// `status` is the one that the error has as an HTTP response.
    pub(crate) fn fail(&mut self, code: &'static str, status: u16, failure: &Failure) {
        // S3 clients probe for features.
        let is_server_fault = status >= 500 && status != http::StatusCode::NOT_IMPLEMENTED;
        self.error =
            Some(NotedError { code, status, server_fault: is_server_fault.then(|| failure.message.clone()) });
    }

    /// A form's sender is known only after a part of its body.
    pub(super) fn identify(&mut self, tally: Option<Arc<Tally>>) {
        if let Some(tally) = tally.as_ref().filter(|_| self.tally.is_none() && self.received_bytes > 0) {
            tally.counts.lock().received_bytes += self.received_bytes;
        }
        self.tally = tally;
    }

    pub(crate) fn count_received(&mut self, bytes: usize) {
        self.received_bytes += bytes as u64;
        if let Some(tally) = &self.tally {
            tally.counts.lock().received_bytes += bytes as u64;
        }
    }

    pub(crate) fn count_sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes as u64;
        if let Some(tally) = &self.tally {
            tally.counts.lock().sent_bytes += bytes as u64;
        }
    }
}
