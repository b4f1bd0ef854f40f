//! Answers the requests of `hay_metadata::call`. The function that each arm calls checks the caller's access and the
//! request's values.

use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use hay_common::error::Failure;
use hay_common::staged::StagedData;
use hay_metadata::backups::{Backup, BackupsChange};
use hay_metadata::call::{AnyRequest, Request};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::lookup::Page;
use hay_namespace::charging::export::export;
use hay_namespace::command::denials::Attempt;
use hay_namespace::directory_quotas::{enclosing_quota, quota_of};
use hay_namespace::events::query::{rules, rules_for_all, targets};
use hay_namespace::feed::history::history;
use hay_namespace::leases::{check_delta, check_write};
use hay_namespace::mirror_fences::fence_of;
use hay_namespace::principals::credentials::check_sign_in;
use hay_namespace::public_links::query as public_links;
use hay_namespace::query::labels::labels;
use hay_namespace::query::traits::traits;
use hay_namespace::query::{quota_bytes, search};
use hay_namespace::rows::Rows;
use hay_namespace::s3::other_uploads::list_others;
use hay_namespace::savings::queued_bytes;
use hay_namespace::tenants::{declarations, key_policy, key_state, was_created};
use hay_namespace::undo::directory_snapshots::directory_snapshots;
use hay_namespace::undo::query::{attributed_saved, deleted, former_grants, versions};
use hay_namespace::uploads::query as uploads;
use hay_namespace::{audited, conversion, offsite, review};
use hay_rpc::convert::encode_named;

use super::replies;
use crate::server::Filer;
use crate::server::requests::follower::ReadAs;
use crate::store::Effort::{Large, Small};

type EncodedReply<'a> = BoxFuture<'a, Result<Bytes, Failure>>;

/// Runs `handle`, whose result must have the request's reply type.
fn reply<'a, R, F>(request: R, handle: impl FnOnce(R) -> F) -> EncodedReply<'a>
where
    R: Request,
    F: Future<Output = Result<R::Reply, Failure>> + Send + 'a,
{
    let handled = handle(request);
    Box::pin(async move { handled.await.map(|reply| encode_named(&reply)) })
}

impl Filer {
    /// Only listings and manifests are read as `role`. All other requests need the leader.
    pub(super) fn answer(&self, role: ReadAs, caller: Caller, request: AnyRequest) -> EncodedReply<'_> {
        let core = &self.core;
        let token = caller.token;
        match request {
            AnyRequest::Identify(request) => {
                reply(request, |query| async move { core.whoami(token, &query).await.map(replies::whoami) })
            }
            AnyRequest::ListQuery(request) => reply(request, |query| {
                core.list(role, caller, query).map_ok(|(entries, more)| Page { entries, more })
            }),
            AnyRequest::ManifestQuery(request) => reply(request, |query| {
                core.read_manifest(role, caller, query.manifest, query.first_number, query.count)
            }),
            AnyRequest::OwnedQuery(request) => {
                reply(request, |query| core.find_owned_contents(caller, query))
            }
            AnyRequest::NextChanges(request) => reply(request, |poll| {
                core.changes(caller, poll.query, poll.wait)
                    .map_ok(|page| replies::feed_page(page, core.changes_retention_ms()))
            }),
            AnyRequest::HistoryQuery(request) => reply(request, |query| {
                let retention_ms = core.changes_retention_ms();
                core.read_as(caller, Attempt::READ, Large, move |rows| {
                    history(rows, caller, &query, retention_ms)
                })
            }),
            AnyRequest::SearchQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| search(rows, caller, &query))
            }),
            AnyRequest::TraitsQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| traits(rows, caller, &query))
            }),
            AnyRequest::LabelsAt(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| labels(rows, caller, &query.paths))
            }),
            AnyRequest::WriteCheck(request) => reply(request, |write| {
                core.read_as(caller, Attempt::WRITE, Small, move |rows| check_write(rows, caller, &write))
            }),
            AnyRequest::DeltaCheck(request) => reply(request, |delta| {
                core.read_as(caller, Attempt::WRITE, Small, move |rows| check_delta(rows, caller, &delta))
            }),
            AnyRequest::MirrorFenceAt(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Small, move |rows| fence_of(rows, caller, &query.path))
            }),

            AnyRequest::FindUpload(request) => reply(request, |query| async move {
                replies::upload_status(core.find_upload(caller, query.id).await?)
            }),
            AnyRequest::OwnUploads(request) => reply(request, |query| {
                let list = move |rows: &dyn Rows| uploads::list(rows, caller, query.after, query.limit);
                core.read_as(caller, Attempt::READ, Large, list)
                    .map_ok(|page| replies::page(page, replies::upload))
            }),
            AnyRequest::AllUploads(request) => reply(request, |query| {
                let list = move |rows: &dyn Rows| uploads::list_all(rows, caller, query.after, query.limit);
                core.read_as(caller, Attempt::READ, Large, list)
                    .map_ok(|page| replies::page(page, replies::upload))
            }),
            AnyRequest::OtherUploads(request) => reply(request, |query| {
                let list =
                    move |rows: &dyn Rows| list_others(rows, caller, query.after.as_ref(), query.limit);
                core.read_as(caller, Attempt::READ, Large, list)
            }),
            AnyRequest::UploadChunks(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| {
                    uploads::chunks(rows, caller, query.upload, query.from, query.with_chunks)
                })
            }),

            AnyRequest::SavedQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| attributed_saved(rows, caller, &query))
            }),
            AnyRequest::DirectorySnapshotsQuery(request) => reply(request, |query| {
                let list = move |rows: &dyn Rows| directory_snapshots(rows, caller, &query);
                core.read_as(caller, Attempt::READ, Large, list)
            }),
            AnyRequest::VersionsQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| versions(rows, caller, &query))
            }),
            AnyRequest::DeletedQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| deleted(rows, caller, &query))
            }),
            AnyRequest::FormerGrantsQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Large, move |rows| former_grants(rows, caller, &query))
            }),

            AnyRequest::OpenTree(request) => reply(request, |query| core.open_tree(caller, query)),
            AnyRequest::CheckPermission(request) => {
                reply(request, |query| core.check_permission(caller, query))
            }
            AnyRequest::GrantSelector(request) => reply(request, |selector| core.grants(caller, selector)),
            AnyRequest::FollowLink(request) => reply(request, |query| core.follow_link(caller, query.path)),
            AnyRequest::FollowMount(request) => reply(request, |query| core.follow_mount(caller, query)),
            AnyRequest::NamespaceSelector(request) => reply(request, |selector| {
                core.namespaces(caller, selector).map_ok(|page| replies::page(page, replies::namespace))
            }),
            AnyRequest::SharedWithMeQuery(request) => {
                reply(request, |query| core.shared_with_me(caller, query))
            }
            AnyRequest::ShareQuery(request) => reply(request, |query| {
                core.shares(caller, query).map_ok(|page| replies::page(page, replies::share))
            }),
            AnyRequest::CheckPublicLink(request) => reply(request, |link| {
                core.read_as(caller, Attempt::READ, Small, move |rows| {
                    public_links::check(rows, caller, link.id, link.expires_ms)
                })
            }),
            AnyRequest::ListPublicLinks(request) => reply(request, |list| {
                core.read_as(caller, Attempt::READ, Large, move |rows| {
                    public_links::list(rows, caller, &list.query, list.idle_ms_max)
                })
            }),
            AnyRequest::LinkAllowanceAt(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Small, move |rows| {
                    public_links::allowance(rows, caller, &query.path)
                })
            }),
            AnyRequest::ReviewQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::ADMINISTER, Large, move |rows| {
                    review::query(rows, caller, &query)
                })
            }),

            AnyRequest::TenantSelector(request) => reply(request, |selector| {
                core.tenants(token, selector).map_ok(|page| replies::page(page, replies::tenant))
            }),
            AnyRequest::PrincipalsQuery(request) => reply(request, |query| {
                let summary = |(id, row, identities)| replies::principal(id, row, identities);
                core.principals(token, query).map_ok(move |page| replies::page(page, summary))
            }),
            AnyRequest::KeyQuery(request) => reply(request, |query| core.keys(token, query)),
            AnyRequest::KeyStates(request) => reply(request, |query| {
                core.admin_read(token, Large, move |rows| key_state::list(rows, &token, query.tenant))
            }),
            AnyRequest::KeysWithPolicies(request) => reply(request, |query| {
                core.admin_read(token, Large, move |rows| key_policy::names(rows, &token, query.tenant))
            }),
            AnyRequest::KeyPolicyText(request) => reply(request, |key| {
                core.admin_read(token, Small, move |rows| {
                    key_policy::text(rows, &token, key.tenant, &key.name)
                })
            }),
            AnyRequest::ReportKeyUses(request) => reply(request, |report| core.record_key_uses(report.uses)),
            AnyRequest::SignInUser(request) => reply(request, |user| async move {
                match user.may_create {
                    true => core.token_sign_in(user.sign_in).await,
                    false => core.existing_sign_in(user.sign_in).await,
                }
            }),
            AnyRequest::CheckSignIn(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Small, move |rows| {
                    check_sign_in(rows, &token, query.idle_ms_max)
                })
            }),
            AnyRequest::Declarations(request) => reply(request, |query| {
                core.admin_read(token, Large, move |rows| {
                    declarations::list(rows, &token, query.tenant, &query.after)
                })
            }),
            AnyRequest::InitialKeys(request) => reply(request, |query| {
                core.admin_read(token, Large, move |rows| declarations::initial_keys(rows, &query.tenant))
            }),
            AnyRequest::WasCreated(request) => reply(request, |query| {
                core.admin_read(token, Small, move |rows| was_created(rows, &query.item))
            }),
            AnyRequest::Bootstrap(request) => reply(request, |first| async move {
                self.bootstrap_once(&first.tenant, first.token, first.renew).await
            }),

            AnyRequest::FindRoute(request) => reply(request, |query| core.find_route(caller, query.bucket)),
            AnyRequest::TenantStates(request) => {
                reply(request, |query| core.states_of_tenants(query.tenants))
            }
            AnyRequest::RefusePrivileged(request) => reply(request, |_| core.refuse_privileged(token)),
            AnyRequest::StoredWeights(request) => reply(request, |_| core.stored_weights(caller)),
            AnyRequest::TenantOfCaller(request) => reply(request, |_| core.tenant_of_caller(caller)),
            AnyRequest::DescribeCaller(request) => {
                reply(request, |query| core.describe_caller(caller, query.bucket))
            }
            AnyRequest::ReportActivity(request) => {
                reply(request, |report| core.store_activity(report.gateway, report.rows))
            }
            AnyRequest::GetActivity(request) => reply(request, |_| core.cluster_activity(caller)),
            AnyRequest::ReportForwarding(request) => reply(request, |_| core.note_forwarding()),
            AnyRequest::BucketBehindProxy(request) => reply(request, |_| core.bucket_behind_proxy(caller)),

            AnyRequest::Period(request) => reply(request, |period| core.usage_report(token, period)),
            AnyRequest::ExportQuery(request) => {
                reply(request, |query| core.admin_read(token, Large, move |rows| export(rows, &token, query)))
            }
            AnyRequest::TrafficReport(request) => reply(request, |report| core.record_traffic(report)),
            AnyRequest::ChargingStatus(request) => {
                reply(request, |_| core.charging(token).map_ok(|row| replies::charging(&row)))
            }
            AnyRequest::ContentUsage(request) => reply(request, |query| core.content(token, query.hash)),
            AnyRequest::SharedQuery(request) => reply(request, |query| {
                core.shared_contents(caller, query)
                    .map_ok(|page| replies::page(page, replies::shared_content))
            }),
            AnyRequest::BucketsQuery(request) => reply(request, |query| core.list_buckets(caller, query)),
            AnyRequest::TreeQuota(request) => reply(request, |_| {
                core.read_as(caller, Attempt::READ, Small, move |rows| quota_bytes(rows, caller))
            }),
            AnyRequest::QuotaAt(request) => reply(request, |query| {
                core.read_as(caller, Attempt::READ, Small, move |rows| match query.with_parents {
                    true => enclosing_quota(rows, caller, &query.path),
                    false => quota_of(rows, caller, &query.path),
                })
            }),
            AnyRequest::QueuedBytes(request) => reply(request, |_| core.reader.query(Large, queued_bytes)),

            AnyRequest::AuditQuery(request) => reply(request, |query| core.audit(token, query)),
            AnyRequest::AuditedDirectories(request) => reply(request, |_| {
                core.read_as(caller, Attempt::ADMINISTER, Small, move |rows| audited::list(rows, caller))
            }),
            AnyRequest::WebhookTargets(request) => {
                reply(request, |_| core.admin_read(token, Large, move |rows| targets(rows, &token)))
            }
            AnyRequest::EventRules(request) if request.all_tenants => {
                reply(request, |_| core.admin_read(token, Large, move |rows| rules_for_all(rows, &token)))
            }
            AnyRequest::EventRules(request) => reply(request, |_| {
                core.read_as(caller, Attempt::ADMINISTER, Large, move |rows| rules(rows, caller))
            }),

            AnyRequest::EncryptionAt(request) => reply(request, |query| {
                core.encryption(caller, query.path).map_ok(|(policy, tree)| replies::encryption(policy, tree))
            }),
            AnyRequest::ChunkingAt(request) => reply(request, |query| {
                core.chunking(caller, query.path).map_ok(|(policy, all)| replies::chunking(policy, all))
            }),
            AnyRequest::EncryptionStatus(request) => reply(request, |_| core.cluster_encryption(token)),
            AnyRequest::MaintainKeys(request) => {
                reply(request, |step| core.maintain_keys(step.changes, step.query))
            }
            AnyRequest::ConversionQuery(request) => reply(request, |query| {
                core.read_as(caller, Attempt::ADMINISTER, Large, move |rows| {
                    conversion::scan(rows, caller, &query)
                })
            }),
            AnyRequest::BackgroundRequest(request) => reply(request, |step| core.background_conversion(step)),

            AnyRequest::Backups(request) => {
                reply(request, |backups| self.change_backups(backups.actor, backups.change))
            }
            AnyRequest::ReadBackup(request) => reply(request, |piece| {
                self.read_backup_piece(piece.id, piece.offset).map_ok(|data| StagedData::new(data.into()))
            }),
            AnyRequest::GetOffsiteStatus(request) => reply(request, |_| core.offsite_status()),
            AnyRequest::OffsiteRequest(request) => reply(request, |request| async move {
                core.admin_read(token, Small, move |rows| offsite::authorize(rows, &token)).await?;
                core.request_offsite(request).await
            }),
            AnyRequest::ReadOffsite(request) => reply(request, |read| async move {
                core.read_offsite(&read.content, read.range).await.map(StagedData::new)
            }),
            AnyRequest::LastPointStep(request) => reply(request, |step| core.last_point(step)),
        }
    }

    /// Applies `change`, if any, and returns the backups that are retained afterwards.
    async fn change_backups(
        &self,
        token: Option<TokenHash>,
        change: Option<BackupsChange>,
    ) -> Result<Vec<Backup>, Failure> {
        match change {
            None => {}
            Some(BackupsChange::Begin(id, retention)) => self.begin_backup(token, id, retention).await?,
            Some(BackupsChange::Release(id)) => self.release_backup(token, id).await?,
            Some(BackupsChange::Stored(id, number, copy)) => self.store_backup_part(id, number, copy).await?,
        }
        let (retained, export) = self.retained_backups().await?;
        let now_ms = self.core.clock.wall_ms();
        let in_volumes = self.backups_in_volumes(retained.iter().map(|backup| backup.id).collect()).await?;
        let backups = retained.iter();
        Ok(backups
            .map(|backup| replies::backup(backup, export.as_ref(), in_volumes.contains(&backup.id), now_ms))
            .collect())
    }
}
