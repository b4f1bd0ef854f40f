//! The queries about public links. An older filer has no passwords or policies, so each has a fallback.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::caller::Caller;
use hay_metadata::presigned::LinkBinding;
use hay_metadata::presigned::{LinkAllowance, LinkPolicy, LinkTerms, PublicLinkPage, PublicLinkQuery};
use hay_metadata::query::{MetadataQuery, MetadataReply};

use super::FilerClient;

fn invalid_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply about public links does not match the query")
}

impl FilerClient {
    /// Returns the terms of the caller's link, or `unauthenticated` if it has ended.
    pub async fn link_terms(&self, caller: Caller, id: u64, expires_ms: u64) -> Result<LinkTerms, Failure> {
        match self.query_if_known(caller, &MetadataQuery::LinkTerms { id, expires_ms }).await? {
            Some(MetadataReply::LinkTerms(terms)) => Ok(terms),
            Some(_) => Err(invalid_reply()),
            None => {
                self.query(caller, &MetadataQuery::CheckPublicLink { id, expires_ms }).await?;
                Ok(LinkTerms::until(expires_ms))
            }
        }
    }

    /// Returns what the link policy allows the caller at `path`.
    pub async fn link_allowance(&self, caller: Caller, path: &str) -> Result<LinkAllowance, Failure> {
        match self.query_if_known(caller, &MetadataQuery::LinkAllowance(path.to_owned())).await? {
            Some(MetadataReply::LinkAllowance(allowance)) => Ok(allowance),
            Some(_) => Err(invalid_reply()),
            None => {
                Ok(LinkAllowance { policy: LinkPolicy::default(), may_create: true, presigned_s_max: None })
            }
        }
    }

    /// Returns a page of links, and the terms and binding of each.
    pub async fn public_links(
        &self,
        caller: Caller,
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    ) -> Result<(PublicLinkPage, Vec<(LinkTerms, LinkBinding)>), Failure> {
        let current = MetadataQuery::LinksWithBindings { query: query.clone(), idle_ms_max };
        if let Some(MetadataReply::LinksWithBindings(page, terms)) =
            self.query_if_known(caller, &current).await?
        {
            return Ok((page, terms));
        }
        let (page, terms) = self.links_of_older_filer(caller, query, idle_ms_max).await?;
        Ok((page, terms.into_iter().map(|terms| (terms, LinkBinding::Unbound)).collect()))
    }

    async fn links_of_older_filer(
        &self,
        caller: Caller,
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    ) -> Result<(PublicLinkPage, Vec<LinkTerms>), Failure> {
        let current = MetadataQuery::LinksWithTerms { query: query.clone(), idle_ms_max };
        if let Some(MetadataReply::LinksWithTerms(page, terms)) =
            self.query_if_known(caller, &current).await?
        {
            return Ok((page, terms));
        }
        let older = match idle_ms_max {
            Some(idle_ms_max) => MetadataQuery::PublicLinksWithin { query, idle_ms_max },
            None => MetadataQuery::PublicLinks(query),
        };
        let MetadataReply::PublicLinks(page) = self.query(caller, &older).await? else {
            return Err(invalid_reply());
        };
        let terms = page.links.iter().map(|link| LinkTerms::until(link.url.expires_ms)).collect();
        Ok((page, terms))
    }
}
