//! The gRPC request handlers.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, SessionId, VolumeId};
use hay_common::model::Durability;
use hay_consensus::grpc::scrub_members;
use hay_metadata::action::Outcome;
use hay_metadata::backups::{Backup, BackupsChange};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::files::{BeginPut, BeginResult};
use hay_metadata::lookup::{ManifestQuery, Page, Resolved};
use hay_metadata::losses::LossRequest;
use hay_metadata::policies::PolicyQuery;
use hay_metadata::query::MetadataQuery;
use hay_metadata::uploads::UploadQuery;
use hay_metadata::usage::UsageQuery;
use hay_namespace::limits::TENANTS_REPORTED_MAX;
use hay_namespace::query::ClusterTotals;
use hay_namespace::schema::values::Answer;
use hay_proto::convert::{Paged, WireId, array, decode_caller, from_postcard, optional, to_postcard};
use hay_proto::rpc::{Peer, Role, to_status, with_leader};
use hay_proto::v1;
use tonic::{Request, Response, Status};

use super::commands::{ReplyContext, decode_command};
use super::replies;
use crate::server::Filer;
use crate::server::core::{AddressedCommand, check_batch_size};
use crate::server::dispatch::commands::BeginOutcome;
use crate::server::requests::permissions::PermissionReply;
use crate::server::requests::uploads::UploadReply;

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::filer_server::Filer for Filer {
    async fn whoami(&self, request: Request<v1::WhoamiRequest>) -> Reply<v1::WhoamiReply> {
        let v1::WhoamiRequest { caller, action, allow_managers } = request.into_inner();
        let token = decode_caller(caller).map_err(to_status)?.token;
        self.reply(self.core.whoami(token, action.as_deref(), allow_managers).await.map(replies::whoami))
    }

    async fn begin(&self, request: Request<v1::BeginRequest>) -> Reply<v1::BeginReply> {
        self.reply(self.begin_put(decode(request)?).await)
    }

    async fn commit_batch(&self, request: Request<v1::CommitBatchRequest>) -> Reply<v1::CommitBatchReply> {
        let commands = request.into_inner().commands;
        check_batch_size(commands.len()).map_err(to_status)?;
        let commands: Vec<_> = commands.into_iter().map(decode_command).collect();
        let context =
            |addressed: &AddressedCommand| (addressed.caller(), ReplyContext::new(&addressed.command.action));
        let contexts: Vec<_> = commands.iter().map(|command| command.as_ref().ok().map(context)).collect();
        let answers = self.core.commit_all(commands).await;
        // If every command failed as `not_leader` or `unavailable`, the problem is this filer. Fail the whole
        // call, so that the gateway tries another.
        if let Some(failure) = failover_cause(&answers) {
            return Err(self.error_status(failure));
        }
        let outcome = |(context, answer): (Option<(Caller, ReplyContext)>, Result<Answer, Failure>)| {
            // Without a context, the command could not be decoded and `answer` is that error.
            let Some((caller, context)) = context else { return answer.map(|_| Outcome::default()) };
            if let Some((attempt, path)) = context.attempt() {
                self.core.audit_state.count_denial_in(caller, attempt, path, &answer);
            }
            answer.map(|answer| context.outcome(answer))
        };
        let outcomes = contexts.into_iter().zip(answers).map(outcome).map(Into::into).collect();
        let stage_bytes_max = self.core.staging.advertised_bytes_max();
        Ok(Response::new(v1::CommitBatchReply { outcomes, stage_bytes_max }))
    }

    async fn resolve_batch(&self, request: Request<v1::ResolveBatchRequest>) -> Reply<v1::ResolveBatchReply> {
        let items = request.into_inner().items.into_iter().map(TryInto::try_into).collect();
        let results = self.core.resolve_all(items).await.map_err(|failure| self.error_status(failure))?;
        let resolved = |(entry, chunks, tree)| (Resolved { entry, chunks }, tree);
        let items = results.into_iter().map(|result| result.map(resolved).into()).collect();
        Ok(Response::new(v1::ResolveBatchReply { items }))
    }

    async fn read_manifest(&self, request: Request<v1::ReadManifestRequest>) -> Reply<v1::ReadManifestReply> {
        let (caller, ManifestQuery { manifest, first_number, count }) = decode(request)?;
        self.reply(self.core.read_manifest(caller, manifest, first_number, count).await)
    }

    /// Reports which of the given contents the tenant already stores.
    async fn find_own(&self, request: Request<v1::FindOwnRequest>) -> Reply<v1::FindOwnReply> {
        let (caller, query) = decode(request)?;
        self.reply(self.core.find_owned_contents(caller, query).await)
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Reply<v1::QueryReply> {
        let is_from_filer = request.extensions().get::<Peer>().is_some_and(|peer| peer.role == Role::Filer);
        let v1::QueryRequest { caller, query } = request.into_inner();
        let caller = decode_caller(caller).map_err(to_status)?;
        let query = from_postcard("query.query", &query).map_err(to_status)?;
        // Only gateways may act for a principal.
        if is_from_filer && !matches!(query, MetadataQuery::LastPoint(_)) {
            let text =
                "a filer may ask another only for a last recovery point; send this query from a gateway";
            return Err(to_status(Failure::new(ErrorCode::Forbidden, text)));
        }
        let reply = self.core.query(caller, query).await;
        self.reply(reply.map(|reply| v1::QueryReply { reply: to_postcard(&reply) }))
    }

    async fn query_s3(&self, request: Request<v1::QueryS3Request>) -> Reply<v1::QueryS3Reply> {
        let is_older = !request.get_ref().reads_is_native;
        let (token, query) = decode(request)?;
        let reply = self.core.query_s3(token, query).await;
        self.reply(if is_older { reply.map(replies::for_older_gateway) } else { reply })
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> Reply<v1::ListReply> {
        let (caller, query) = decode(request)?;
        self.reply(self.core.list(caller, query).await.map(|(entries, more)| Page { entries, more }))
    }

    async fn changes(&self, request: Request<v1::ChangesRequest>) -> Reply<v1::ChangesReply> {
        let (caller, query, wait) = decode(request)?;
        let page = self.core.changes(caller, query, wait).await;
        self.reply(page.map(|page| replies::feed_page(page, self.core.changes_retention_ms())))
    }

    async fn open_sessions(&self, request: Request<v1::OpenSessionsRequest>) -> Reply<v1::OpenSessionsReply> {
        let session = |id: &Bytes| SessionId::from_wire("open_sessions.sessions", id);
        let sessions = request.get_ref().sessions.iter().map(session).collect::<Result<_, _>>()?;
        let opened = self.core.open_sessions(sessions).await;
        let stage_bytes_max = self.core.staging.advertised_bytes_max();
        self.reply(opened.map(|ttl_ms| v1::OpenSessionsReply { ttl_ms, stage_bytes_max }))
    }

    async fn check_volume(&self, request: Request<v1::CheckVolumeRequest>) -> Reply<v1::CheckVolumeReply> {
        let request = request.get_ref();
        self.reply(Filer::check_volume(self, VolumeId(request.volume), &request.from, request.into()).await)
    }

    async fn check_contents(
        &self,
        request: Request<v1::CheckContentsRequest>,
    ) -> Reply<v1::CheckContentsReply> {
        let after = optional("check_contents.after", &request.get_ref().after)?;
        self.reply(Filer::check_contents(self, after).await)
    }

    async fn losses(&self, request: Request<v1::LossesRequest>) -> Reply<v1::LossesReply> {
        let reply = match from_postcard("losses.request", &request.get_ref().request).map_err(to_status)? {
            LossRequest::Report(volume) => self.loss_report(volume).await.map(|report| to_postcard(&report)),
            LossRequest::Files(query) => self.lost_files(query).await.map(|files| to_postcard(&files)),
            LossRequest::Abandon(volume) => self.abandon_copies(volume).await.map(|()| Bytes::new()),
            LossRequest::Fence(volume) => self.fence_volume(volume).await.map(|()| Bytes::new()),
            LossRequest::Fenced(volumes) => self.fenced_among(volumes).await.map(|found| to_postcard(&found)),
        };
        self.reply(reply.map(|reply| v1::LossesReply { reply }))
    }

    async fn backups(&self, request: Request<v1::BackupsRequest>) -> Reply<v1::BackupsReply> {
        let (caller, change) = decode(request)?;
        self.reply(self.change_backups(caller, change).await)
    }

    async fn read_backup(&self, request: Request<v1::ReadBackupRequest>) -> Reply<v1::ReadBackupReply> {
        let v1::ReadBackupRequest { id, offset } = request.into_inner();
        let piece = self.read_backup_piece(BackupId::from_wire("read_backup.id", &id)?, offset).await;
        self.reply(piece.map(|data| v1::ReadBackupReply { data: data.into() }))
    }

    async fn filer_status(&self, request: Request<v1::FilerStatusRequest>) -> Reply<v1::FilerStatusReply> {
        if self.core.backend.redirects_status() {
            let text = "this filer is not the leader; only the leader reports the status";
            return Err(self.error_status(Failure::new(ErrorCode::NotLeader, text)));
        }
        let v1::FilerStatusRequest { with_sizes, probe } = request.into_inner();
        if let Some(probe) = probe {
            let ready = self.ready();
            let (ready, not_ready_reason) = (ready.is_ok(), ready.err().unwrap_or_default());
            return Ok(Response::new(v1::FilerStatusReply {
                ready,
                not_ready_reason,
                probe,
                ..Default::default()
            }));
        }
        let status = async {
            let mut status = self.status(self.core.totals().await?);
            if with_sizes {
                status.sizes = Some(self.core.storage_sizes().await?.into());
            }
            Ok::<_, Failure>(status)
        };
        self.reply(status.await)
    }

    async fn scrub_filers(&self, request: Request<v1::ScrubMembersRequest>) -> Reply<v1::ScrubMembersReply> {
        let Some(group) = self.group() else { return Ok(Response::new(v1::ScrubMembersReply::default())) };
        self.reply(scrub_members(group, request.into_inner()).await)
    }

    async fn change_filers(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Reply<v1::ChangeMembersReply> {
        let request = request.into_inner();
        let change = (&request).try_into()?;
        let Some(group) = self.group() else {
            let text = "these filers share a database and have no Raft membership or leader; start or stop a filer instead";
            return Err(self.error_status(Failure::new(ErrorCode::PreconditionFailed, text)));
        };
        let changed = group.change_members(&request.member, change, request.dry_run).await;
        self.reply(changed.map(v1::ChangeMembersReply::from).map_err(Failure::from))
    }

    async fn bootstrap(&self, request: Request<v1::BootstrapRequest>) -> Reply<v1::BootstrapReply> {
        let v1::BootstrapRequest { tenant_name, token_hash, renew } = request.into_inner();
        let token = array("bootstrap.token_hash", &token_hash).map_err(Failure::from).map_err(to_status)?;
        let registered = self.bootstrap_once(&tenant_name, TokenHash(token), renew).await;
        self.reply(registered.map(|is_administrator| v1::BootstrapReply { is_administrator }))
    }

    async fn list_tenants(&self, request: Request<v1::ListTenantsRequest>) -> Reply<v1::ListTenantsReply> {
        let (caller, selector): (Caller, _) = decode(request)?;
        let page = self.core.tenants(caller.token, selector).await;
        self.reply(page.map(|(tenants, more)| replies::page(tenants, more, replies::tenant)))
    }

    async fn audit(&self, request: Request<v1::AuditRequest>) -> Reply<v1::AuditReply> {
        let (caller, query): (Caller, _) = decode(request)?;
        self.reply(self.core.audit(caller.token, query).await)
    }

    async fn list_shares(&self, request: Request<v1::ListSharesRequest>) -> Reply<v1::ListSharesReply> {
        let (caller, query) = decode(request)?;
        let page = self.core.shares(caller, query).await;
        self.reply(
            page.map(|(shares, more)| replies::page(shares, more, |(id, row)| replies::share(id, row))),
        )
    }

    async fn uploads(&self, request: Request<v1::UploadsRequest>) -> Reply<v1::UploadsReply> {
        let (caller, query) = decode(request)?;
        self.reply(self.query_uploads(caller, query).await)
    }

    async fn usage(&self, request: Request<v1::UsageRequest>) -> Reply<v1::UsageReply> {
        let (caller, query) = decode(request)?;
        self.reply(self.query_usage(caller, query).await)
    }

    async fn encryption(&self, request: Request<v1::EncryptionRequest>) -> Reply<v1::EncryptionReply> {
        let (caller, query): (Caller, _) = decode(request)?;
        match query {
            PolicyQuery::Encryption(path) => {
                let found = self.core.encryption(caller, path).await;
                self.reply(found.map(|(policy, tree)| replies::encryption(policy, tree)))
            }
            PolicyQuery::Chunking(path) => {
                let found = self.core.chunking(caller, path).await;
                self.reply(found.map(|(policy, directories)| replies::chunking(policy, directories)))
            }
            PolicyQuery::Cluster => self.reply(self.core.cluster_encryption(caller.token).await),
        }
    }

    /// Stores the results of encryption key maintenance, and returns the next page of work.
    async fn keep_keys(&self, request: Request<v1::KeyMaintenanceRequest>) -> Reply<v1::KeyMaintenanceReply> {
        let (changes, query) = decode(request)?;
        self.reply(self.core.maintain_keys(changes, query).await)
    }

    async fn list_keys(&self, request: Request<v1::ListKeysRequest>) -> Reply<v1::ListKeysReply> {
        let (caller, query): (Caller, _) = decode(request)?;
        self.reply(self.core.keys(caller.token, query).await.map(|(items, next)| Paged { items, next }))
    }

    /// Lists users and groups.
    async fn list_people(
        &self,
        request: Request<v1::ListPrincipalsRequest>,
    ) -> Reply<v1::ListPrincipalsReply> {
        let (caller, query): (Caller, _) = decode(request)?;
        let page = self.core.principals(caller.token, query).await;
        let summary = |(id, row, identities)| replies::principal(id, row, identities);
        self.reply(page.map(|(principals, next)| replies::page(principals, next, summary)))
    }

    async fn permissions(&self, request: Request<v1::PermissionsRequest>) -> Reply<v1::PermissionsReply> {
        let (caller, query) = decode(request)?;
        let reply =
            self.core.permissions(caller, query).await.map_err(|failure| self.error_status(failure))?;
        Ok(Response::new(match reply {
            PermissionReply::Location(location) => location.into(),
            PermissionReply::Check(result) => result.into(),
            PermissionReply::Grants((items, next)) => Paged { items, next }.into(),
            PermissionReply::SharedWithMe(page) => page.into(),
            PermissionReply::Namespaces(namespaces, more) => {
                replies::page(namespaces, more, replies::namespace).into()
            }
        }))
    }
}

fn decode<Q, T: TryFrom<Q, Error = Failure>>(request: Request<Q>) -> Result<T, Status> {
    request.into_inner().try_into().map_err(to_status)
}

/// Returns the first failure if every command failed because this filer is unavailable or not the leader.
fn failover_cause<T>(answers: &[Result<T, Failure>]) -> Option<Failure> {
    let needs_failover =
        |failure: &Failure| matches!(failure.code, ErrorCode::NotLeader | ErrorCode::Unavailable);
    let all_failed = answers.iter().all(|answer| answer.as_ref().is_err_and(needs_failover));
    answers.first().filter(|_| all_failed).and_then(|first| first.as_ref().err()).cloned()
}

impl Filer {
    fn reply<T>(&self, result: Result<impl Into<T>, Failure>) -> Reply<T> {
        result.map(|reply| Response::new(reply.into())).map_err(|failure| self.error_status(failure))
    }

    /// Converts a failure to a gRPC status. A `not_leader` status includes the leader's address, if known.
    fn error_status(&self, failure: Failure) -> Status {
        let leader =
            (failure.code == ErrorCode::NotLeader).then(|| self.core.backend.leader_address()).flatten();
        let status = to_status(failure);
        match leader {
            Some(address) => with_leader(status, &address),
            None => status,
        }
    }

    async fn begin_put(&self, begin: BeginPut) -> Result<v1::BeginReply, Failure> {
        let context = ReplyContext::for_put(&begin.put);
        let can_encrypt = begin.can_encrypt;
        match self.core.begin(begin).await? {
            BeginOutcome::SendBytes(check) if check.seal.is_some() && !can_encrypt => {
                let text =
                    "the path requires encryption, which this gateway does not support; upgrade the gateway";
                Err(Failure::new(ErrorCode::KeyUnavailable, text))
            }
            BeginOutcome::SendBytes(check) => Ok(v1::BeginReply::from(BeginResult::Proceed {
                tenant: check.tenant,
                required_encryption: check.seal,
                stage_bytes_max: self.core.staging.bytes_max(),
                chunking: check.chunking,
                is_key_used: check.is_key_used,
                existing_copy: check.existing.as_ref().map(|existing| existing.copy),
                required_secret: check.existing.and_then(|existing| existing.secret),
            })),
            BeginOutcome::Done(check, answer) => {
                let finished = BeginResult::Finished(context.put_result(answer)?);
                Ok(v1::BeginReply { tenant: check.tenant.to_wire(), ..finished.into() })
            }
        }
    }

    async fn query_uploads(&self, caller: Caller, query: UploadQuery) -> Result<v1::UploadsReply, Failure> {
        Ok(match self.core.uploads(caller, query).await? {
            UploadReply::One(state) => replies::upload_status(state)?.into(),
            UploadReply::List(uploads, more) => replies::page(uploads, more, replies::upload).into(),
            UploadReply::Chunks(page) => page.into(),
        })
    }

    async fn query_usage(&self, caller: Caller, query: UsageQuery) -> Result<v1::UsageReply, Failure> {
        Ok(match query {
            UsageQuery::Report(period) => self.core.usage_report(caller.token, period).await?.into(),
            UsageQuery::Charging => replies::charging(&self.core.charging(caller.token).await?).into(),
            UsageQuery::Content(hash) => self.core.content(caller.token, hash).await?.into(),
            UsageQuery::Shared(query) => {
                let (contents, next) = self.core.shared_contents(caller, query).await?;
                replies::page(contents, next, replies::shared_content).into()
            }
        })
    }

    /// Applies `change`, if any, and returns the backups that are retained afterwards.
    async fn change_backups(
        &self,
        caller: Option<Caller>,
        change: Option<BackupsChange>,
    ) -> Result<Vec<Backup>, Failure> {
        let token = caller.map(|caller| caller.token);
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

    fn status(&self, totals: ClusterTotals) -> v1::FilerStatusReply {
        let group = self.group_status();
        let ready = self.ready();
        let counters = totals.counters;
        let report = self.job_report();
        let coverage = (totals.tenants.len() >= TENANTS_REPORTED_MAX).then(|| {
            format!("the usage and quota warnings cover only the first {TENANTS_REPORTED_MAX} tenants")
        });
        let audit = self.config.offsite.target.as_ref();
        let audit = audit.and_then(|target| target.audit_warning(counters.copies, counters.copy_bytes));
        let warnings = [self.lost_commits(), report.expiry_warning(), audit, coverage];
        let warnings = warnings.into_iter().flatten().collect();
        v1::FilerStatusReply {
            cluster: self.config.cluster.to_wire(),
            raft_term: group.term,
            metadata_warnings: [group.integrity.warnings, group.faults, warnings].concat(),
            metadata_scrubbed_ms: group.integrity.last_scrub_ms,
            raft_applied: group.applied.map_or(0, |position| position.index),
            log_time_ms: totals.log_ms,
            tenants: totals
                .tenants
                .into_iter()
                .map(|(id, name, usage)| replies::usage(id, name, &usage).into())
                .collect(),
            contents_owned: counters.contents_owned,
            references: counters.references,
            copies: counters.copies,
            copy_bytes: counters.copy_bytes,
            delete_queue: counters.delete_queue,
            manifests_unpublished: counters.manifests_unpublished,
            manifests_draining: counters.manifests_draining,
            sessions: counters.sessions,
            durability: match self.config.durability {
                Durability::Sync => "sync".to_owned(),
                Durability::Async => "async".to_owned(),
            },
            path_index_mode: self.path_index().to_owned(),
            ready: ready.is_ok(),
            not_ready_reason: ready.err().unwrap_or_default(),
            garbage: Some(replies::garbage(totals.garbage, &report.gc).into()),
            staging: Some(replies::staging(totals.staging, &self.core.staging).into()),
            merger: Some(report.merger.into()),
            reconciler: Some((*self.core.check_totals.lock()).into()),
            dedup_across_tenants: self.core.dedup_across_tenants,
            background_jobs: report.jobs.into_iter().map(Into::into).collect(),
            storage_full: self.storage_full().unwrap_or_default(),
            filers_problem: self.core.backend.problem().unwrap_or_default(),
            filers: group.members.into_iter().map(Into::into).collect(),
            sizes: None,
            probe: Bytes::new(),
        }
    }
}
