//! The queries about public links.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::caller::Caller;
use hay_metadata::presigned::LinkBinding;
use hay_metadata::presigned::{LinkAllowance, LinkTerms, PublicLinkPage, PublicLinkQuery};
use hay_metadata::query::{MetadataQuery, MetadataReply};

use super::FilerClient;

fn invalid_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply about public links does not match the query")
}

impl FilerClient {
    /// Returns the terms of the caller's link, or `unauthenticated` if it has ended.
    pub async fn link_terms(&self, caller: Caller, id: u64, expires_ms: u64) -> Result<LinkTerms, Failure> {
        match self.query(caller, &MetadataQuery::LinkTerms { id, expires_ms }).await? {
            MetadataReply::LinkTerms(terms) => Ok(terms),
            _ => Err(invalid_reply()),
        }
    }

    /// Returns what the link policy allows the caller at `path`.
    pub async fn link_allowance(&self, caller: Caller, path: &str) -> Result<LinkAllowance, Failure> {
        match self.query(caller, &MetadataQuery::LinkAllowance(path.to_owned())).await? {
            MetadataReply::LinkAllowance(allowance) => Ok(allowance),
            _ => Err(invalid_reply()),
        }
    }

    /// Returns a page of links, and the terms and binding of each.
    pub async fn public_links(
        &self,
        caller: Caller,
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    ) -> Result<(PublicLinkPage, Vec<(LinkTerms, LinkBinding)>), Failure> {
        match self.query(caller, &MetadataQuery::LinksWithBindings { query, idle_ms_max }).await? {
            MetadataReply::LinksWithBindings(page, terms) => Ok((page, terms)),
            _ => Err(invalid_reply()),
        }
    }
}
