//! Answers the queries that travel as one message type.

use hay_common::error::Failure;
use hay_common::staged::StagedData;
use hay_metadata::caller::Caller;
use hay_metadata::presigned::LinkBinding;
use hay_metadata::presigned::{LinkTerms, PublicLinkPage, PublicLinkQuery};
use hay_metadata::query::{MetadataQuery, MetadataReply, Route};
use hay_namespace::audited;
use hay_namespace::command::denials::Attempt;
use hay_namespace::conversion;
use hay_namespace::directory_quotas::{enclosing_quota, quota_of};
use hay_namespace::events::query::{rules, targets};
use hay_namespace::feed::history::history;
use hay_namespace::leases::{check_delta, check_write};
use hay_namespace::mirror_fences::fence_of;
use hay_namespace::principals::credentials::check_sign_in;
use hay_namespace::principals::sign_in::Request;
use hay_namespace::public_links::query as public_links;
use hay_namespace::query::labels::labels;
use hay_namespace::query::traits::traits;
use hay_namespace::query::{quota_bytes, search};
use hay_namespace::rows::Rows;
use hay_namespace::savings::queued_bytes;
use hay_namespace::shared_with_me;
use hay_namespace::tenants::rate_limits::{bucket_owner, caller_tenant, tenant_states};
use hay_namespace::tenants::senders::{anonymous_caller, keyed_caller, named_caller, visible_tenant};
use hay_namespace::tenants::{declarations, key_policy, key_state, was_created};
use hay_namespace::undo::query::{attributed_saved, deleted, former_grants, saved, versions};

use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    async fn public_links(
        &self,
        caller: Caller,
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    ) -> Result<(PublicLinkPage, Vec<(LinkTerms, LinkBinding)>), Failure> {
        let list = move |rows: &dyn Rows| public_links::list(rows, caller, &query, idle_ms_max);
        self.read_as(caller, Attempt::READ, Effort::Large, list).await
    }

    async fn cluster_activity(&self, caller: Caller) -> Result<MetadataReply, Failure> {
        self.backend.check_leader()?;
        let (reports, now) = (self.activity.clone(), self.clock.monotonic());
        let sum = move |rows: &dyn Rows| {
            Ok(MetadataReply::Activity(reports.sum(visible_tenant(rows, &caller.token)?, now)))
        };
        self.admin_read(caller.token, Effort::Large, sum).await
    }

    /// Answers a query. The function that each arm calls checks the caller's access and the query's values.
    pub async fn query(&self, caller: Caller, query: MetadataQuery) -> Result<MetadataReply, Failure> {
        match query {
            MetadataQuery::SharedWithMe(query) => {
                let list = move |rows: &dyn Rows| shared_with_me::list(rows, &caller.token, &query);
                self.read_as(caller, Attempt::READ, Effort::Large, list)
                    .await
                    .map(MetadataReply::SharedWithMe)
            }
            MetadataQuery::Saved(query) => {
                let list = move |rows: &dyn Rows| saved(rows, caller, &query).map(MetadataReply::Saved);
                self.read_as(caller, Attempt::READ, Effort::Large, list).await
            }
            MetadataQuery::FormerGrants(query) => {
                let list = move |rows: &dyn Rows| {
                    former_grants(rows, caller, &query).map(MetadataReply::FormerGrants)
                };
                self.read_as(caller, Attempt::READ, Effort::Large, list).await
            }
            MetadataQuery::Versions(query) => {
                let list = move |rows: &dyn Rows| versions(rows, caller, &query).map(MetadataReply::Versions);
                self.read_as(caller, Attempt::READ, Effort::Large, list).await
            }
            MetadataQuery::Deleted(query) => {
                let list = move |rows: &dyn Rows| deleted(rows, caller, &query).map(MetadataReply::Deleted);
                self.read_as(caller, Attempt::READ, Effort::Large, list).await
            }
            MetadataQuery::Traits(query) => {
                let read = move |rows: &dyn Rows| traits(rows, caller, &query).map(MetadataReply::Traits);
                self.read_as(caller, Attempt::READ, Effort::Large, read).await
            }
            MetadataQuery::Labels(paths) => {
                let read = move |rows: &dyn Rows| labels(rows, caller, &paths).map(MetadataReply::Labels);
                self.read_as(caller, Attempt::READ, Effort::Large, read).await
            }
            MetadataQuery::SignIn(request) => {
                self.sign_in(Request::Shared(request)).await.map(MetadataReply::SignIn)
            }
            MetadataQuery::TokenSignIn(request) => {
                self.token_sign_in(request).await.map(MetadataReply::SignIn)
            }
            MetadataQuery::ExistingSignIn(request) => {
                self.existing_sign_in(request).await.map(MetadataReply::SignIn)
            }
            MetadataQuery::CheckSignIn { idle_ms_max } => {
                let check = move |rows: &dyn Rows| check_sign_in(rows, &caller.token, idle_ms_max);
                self.read_as(caller, Attempt::READ, Effort::Small, check)
                    .await
                    .map(|()| MetadataReply::CheckSignIn)
            }
            MetadataQuery::WasCreated(item) => {
                let check = move |rows: &dyn Rows| was_created(rows, &item).map(MetadataReply::WasCreated);
                self.admin_read(caller.token, Effort::Small, check).await
            }
            MetadataQuery::WebhookTargets => {
                let list =
                    move |rows: &dyn Rows| targets(rows, &caller.token).map(MetadataReply::WebhookTargets);
                self.admin_read(caller.token, Effort::Large, list).await
            }
            MetadataQuery::EventRules => {
                let list = move |rows: &dyn Rows| rules(rows, caller).map(MetadataReply::EventRules);
                self.read_as(caller, Attempt::ADMINISTER, Effort::Large, list).await
            }
            MetadataQuery::PublicLinks(query) => {
                let (page, _) = self.public_links(caller, query, None).await?;
                Ok(MetadataReply::PublicLinks(page))
            }
            MetadataQuery::PublicLinksWithin { query, idle_ms_max } => {
                let (page, _) = self.public_links(caller, query, Some(idle_ms_max)).await?;
                Ok(MetadataReply::PublicLinks(page))
            }
            MetadataQuery::LinksWithTerms { query, idle_ms_max } => {
                let (page, terms) = self.public_links(caller, query, idle_ms_max).await?;
                Ok(MetadataReply::LinksWithTerms(page, terms.into_iter().map(|(terms, _)| terms).collect()))
            }
            MetadataQuery::LinksWithBindings { query, idle_ms_max } => {
                let (page, terms) = self.public_links(caller, query, idle_ms_max).await?;
                Ok(MetadataReply::LinksWithBindings(page, terms))
            }
            MetadataQuery::Review(query) => {
                let read = move |rows: &dyn Rows| {
                    hay_namespace::review::query(rows, caller, &query).map(MetadataReply::Review)
                };
                self.read_as(caller, Attempt::ADMINISTER, Effort::Large, read).await
            }
            MetadataQuery::LinkAllowance(path) => {
                let read = move |rows: &dyn Rows| public_links::allowance(rows, caller, &path);
                self.read_as(caller, Attempt::READ, Effort::Small, read)
                    .await
                    .map(MetadataReply::LinkAllowance)
            }
            MetadataQuery::LinkTerms { id, expires_ms } => {
                let check = move |rows: &dyn Rows| public_links::check(rows, caller, id, expires_ms);
                self.read_as(caller, Attempt::READ, Effort::Small, check).await.map(MetadataReply::LinkTerms)
            }
            MetadataQuery::CheckPublicLink { id, expires_ms } => {
                let check = move |rows: &dyn Rows| public_links::check(rows, caller, id, expires_ms);
                self.read_as(caller, Attempt::READ, Effort::Small, check).await?;
                Ok(MetadataReply::CheckPublicLink)
            }
            MetadataQuery::Search(query) => {
                let find = move |rows: &dyn Rows| search(rows, caller, &query).map(MetadataReply::Search);
                self.read_as(caller, Attempt::READ, Effort::Large, find).await
            }
            MetadataQuery::CheckWrite(write) => {
                let check =
                    move |rows: &dyn Rows| check_write(rows, caller, &write).map(MetadataReply::CheckWrite);
                self.read_as(caller, Attempt::WRITE, Effort::Small, check).await
            }
            MetadataQuery::CheckDelta(delta) => {
                let check =
                    move |rows: &dyn Rows| check_delta(rows, caller, &delta).map(MetadataReply::CheckDelta);
                self.read_as(caller, Attempt::WRITE, Effort::Small, check).await
            }
            MetadataQuery::Quota => {
                let read = move |rows: &dyn Rows| quota_bytes(rows, caller).map(MetadataReply::Quota);
                self.read_as(caller, Attempt::READ, Effort::Small, read).await
            }
            MetadataQuery::CallerTenant => {
                self.backend.read_barrier().await?;
                self.reader.identify(caller.token, caller_tenant).await.map(MetadataReply::CallerTenant)
            }
            MetadataQuery::NamedCaller { bucket: None } => {
                self.backend.read_barrier().await?;
                self.reader.identify(caller.token, named_caller).await.map(MetadataReply::NamedCaller)
            }
            MetadataQuery::NamedCaller { bucket: Some(name) } => {
                let read =
                    move |rows: &dyn Rows| anonymous_caller(rows, &name).map(MetadataReply::NamedCaller);
                self.backend.read_barrier().await?;
                self.reader.lookup(caller.into(), |_| (), read).await
            }
            MetadataQuery::ReportActivity { gateway, rows } => {
                self.backend.check_leader()?;
                self.backend.read_barrier().await?;
                self.activity.store(gateway, rows, self.clock.monotonic());
                Ok(MetadataReply::ReportActivity)
            }
            MetadataQuery::KeyedCaller => {
                self.backend.read_barrier().await?;
                self.reader.identify(caller.token, keyed_caller).await
            }
            MetadataQuery::KeyStates(tenant) => {
                let list = move |rows: &dyn Rows| key_state::list(rows, &caller.token, tenant);
                self.admin_read(caller.token, Effort::Large, list).await.map(MetadataReply::KeyStates)
            }
            MetadataQuery::Declarations { tenant, after } => {
                let list = move |rows: &dyn Rows| declarations::list(rows, &caller.token, tenant, &after);
                self.admin_read(caller.token, Effort::Large, list).await.map(MetadataReply::Declarations)
            }
            MetadataQuery::InitialKeys(tenant) => {
                let list = move |rows: &dyn Rows| declarations::initial_keys(rows, &tenant);
                self.admin_read(caller.token, Effort::Large, list).await.map(MetadataReply::InitialKeys)
            }
            MetadataQuery::KeysWithPolicies(tenant) => {
                let list = move |rows: &dyn Rows| key_policy::names(rows, &caller.token, tenant);
                self.admin_read(caller.token, Effort::Large, list).await.map(MetadataReply::KeysWithPolicies)
            }
            MetadataQuery::KeyPolicy { tenant, name } => {
                let read = move |rows: &dyn Rows| key_policy::text(rows, &caller.token, tenant, &name);
                self.admin_read(caller.token, Effort::Small, read).await.map(MetadataReply::KeyPolicy)
            }
            MetadataQuery::Buckets(query) => {
                self.list_buckets(caller, query).await.map(MetadataReply::Buckets)
            }
            MetadataQuery::DirectoryQuota(path) => {
                let read =
                    move |rows: &dyn Rows| quota_of(rows, caller, &path).map(MetadataReply::DirectoryQuota);
                self.read_as(caller, Attempt::READ, Effort::Small, read).await
            }
            MetadataQuery::MirrorFence(path) => {
                let read =
                    move |rows: &dyn Rows| fence_of(rows, caller, &path).map(MetadataReply::MirrorFence);
                self.read_as(caller, Attempt::READ, Effort::Small, read).await
            }
            MetadataQuery::EnclosingQuota(path) => {
                let read = move |rows: &dyn Rows| {
                    enclosing_quota(rows, caller, &path).map(MetadataReply::EnclosingQuota)
                };
                self.read_as(caller, Attempt::READ, Effort::Small, read).await
            }
            MetadataQuery::Conversion(query) => {
                let scan = move |rows: &dyn Rows| conversion::scan(rows, caller, &query);
                self.read_as(caller, Attempt::ADMINISTER, Effort::Large, scan)
                    .await
                    .map(MetadataReply::Conversion)
            }
            MetadataQuery::BackgroundConversion(request) => {
                Box::pin(self.background_conversion(request)).await.map(MetadataReply::BackgroundConversion)
            }
            MetadataQuery::ReportKeyUses(uses) => self.record_key_uses(uses).await,
            MetadataQuery::ReportForwarding => self.note_forwarding().await,
            MetadataQuery::BucketBehindProxy => self.bucket_behind_proxy(caller).await,
            MetadataQuery::Activity => self.cluster_activity(caller).await,
            MetadataQuery::History(query) => {
                let retention_ms = self.changes_retention_ms();
                let read = move |rows: &dyn Rows| {
                    history(rows, caller, &query, retention_ms).map(MetadataReply::History)
                };
                self.read_as(caller, Attempt::READ, Effort::Large, read).await
            }
            MetadataQuery::AttributedSaved(query) => {
                let list = move |rows: &dyn Rows| attributed_saved(rows, caller, &query);
                let (page, actors) = self.read_as(caller, Attempt::READ, Effort::Large, list).await?;
                Ok(MetadataReply::AttributedSaved(page, actors))
            }
            MetadataQuery::AuditedDirectories => {
                let list =
                    move |rows: &dyn Rows| audited::list(rows, caller).map(MetadataReply::AuditedDirectories);
                self.read_as(caller, Attempt::ADMINISTER, Effort::Small, list).await
            }
            MetadataQuery::QueuedBytes => {
                self.reader.query(Effort::Large, queued_bytes).await.map(MetadataReply::QueuedBytes)
            }
            // A suspension must reach the gateways whatever is queued.
            MetadataQuery::TenantStates(tenants) => {
                self.backend.read_barrier().await?;
                let states = self.reader.query(Effort::Small, move |rows| tenant_states(rows, &tenants));
                states.await.map(MetadataReply::TenantStates)
            }
            MetadataQuery::BucketOwner(name) => {
                let read = move |rows: &dyn Rows| bucket_owner(rows, &name).map(MetadataReply::BucketOwner);
                self.backend.read_barrier().await?;
                self.reader.lookup(caller.into(), |_| (), read).await
            }
            MetadataQuery::Route { bucket } => Ok(MetadataReply::Route(match &self.backend {
                Backend::Raft(_) => Route::Leader,
                Backend::Postgres(postgres) => postgres.route(caller, &bucket).await?,
            })),
            MetadataQuery::OffsiteStatus => self.offsite_status().await.map(MetadataReply::OffsiteStatus),
            MetadataQuery::Offsite(request) => {
                let authorize = move |rows: &dyn Rows| hay_namespace::offsite::authorize(rows, &caller.token);
                self.admin_read(caller.token, Effort::Small, authorize).await?;
                self.request_offsite(request).await.map(MetadataReply::Offsite)
            }
            MetadataQuery::LastPoint(step) => self.last_point(step).await.map(MetadataReply::LastPoint),
            MetadataQuery::ReadOffsite(content, range) => {
                Ok(MetadataReply::ReadOffsite(StagedData::new(self.read_offsite(&content, range).await?)))
            }
        }
    }
}
