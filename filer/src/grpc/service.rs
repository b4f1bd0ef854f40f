//! The gRPC request handlers.

use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, ContentHash, ManifestId, SessionId, VolumeId};
use hay_common::model::Durability;
use hay_consensus::grpc::{changed_out, members_out, wanted_change};
use hay_namespace::command::Caller;
use hay_namespace::query::Sums;
use hay_proto::convert::{WireId, array, required, text};
use hay_proto::rpc::{to_status, with_leader};
use hay_proto::v1::{self, encryption_request::Ask};
use tonic::{Request, Response, Status};

use super::{
    audit, backups, chunking, encryption, feed, inbound, outbound, people, permissions, shares, tenants,
    uploads, usage,
};
use crate::TokenHash;
use crate::server::Filer;
use crate::server::core::{Begun, within_batch};

#[tonic::async_trait]
impl v1::filer_server::Filer for Filer {
    async fn whoami(&self, request: Request<v1::WhoamiRequest>) -> Result<Response<v1::WhoamiReply>, Status> {
        let v1::WhoamiRequest { caller, wants, managers } = request.into_inner();
        let token = inbound::token(caller).map_err(to_status)?;
        self.reply(self.core.whoami(token, (wants.as_deref(), managers)).await.map(outbound::whoami))
    }

    async fn begin(&self, request: Request<v1::BeginRequest>) -> Result<Response<v1::BeginReply>, Status> {
        self.reply(self.begin_put(request.into_inner()).await)
    }

    async fn commit_batch(
        &self,
        request: Request<v1::CommitBatchRequest>,
    ) -> Result<Response<v1::CommitBatchReply>, Status> {
        let commands = request.into_inner().commands;
        within_batch(commands.len()).map_err(to_status)?;
        let commands: Vec<_> = commands.into_iter().map(inbound::command).collect();
        let asked: Vec<_> = commands
            .iter()
            .map(|c| c.as_ref().map_or((None, outbound::Asked::Nothing), outbound::Asked::of_whom))
            .collect();
        let answers = self.core.commit_all(commands).await;
        // If every command failed as `not_leader` or `unavailable`, the problem is this filer. Fail the whole
        // call, so that the gateway tries another.
        if let Some(failure) = elsewhere(&answers) {
            return Err(self.refuse(failure));
        }
        let outcome = |((caller, asked), answer): ((Option<Caller>, outbound::Asked), _)| {
            if let Some((caller, attempt)) = caller.zip(asked.attempt()) {
                self.core.auditing.note_in(caller, attempt, &answer);
            }
            outbound::outcome(asked, answer)
        };
        let outcomes = asked.into_iter().zip(answers).map(outcome).collect();
        let stage_bytes_max = self.core.stage.told_bytes_max();
        Ok(Response::new(v1::CommitBatchReply { outcomes, stage_bytes_max }))
    }

    async fn resolve_batch(
        &self,
        request: Request<v1::ResolveBatchRequest>,
    ) -> Result<Response<v1::ResolveBatchReply>, Status> {
        let items = request.into_inner().items.into_iter().map(inbound::resolve_item).collect();
        let resolved = self.core.resolve_all(items).await.map_err(|failure| self.refuse(failure))?;
        let items = resolved.into_iter().map(outbound::resolved).collect();
        Ok(Response::new(v1::ResolveBatchReply { items }))
    }

    async fn read_manifest(
        &self,
        request: Request<v1::ReadManifestRequest>,
    ) -> Result<Response<v1::ReadManifestReply>, Status> {
        let request = request.into_inner();
        let caller = inbound::caller(request.caller).map_err(to_status)?;
        let id = ManifestId::from_wire("read_manifest.manifest", &request.manifest)?;
        let chunks = self.core.read_manifest(caller, id, request.first_number, request.count).await;
        self.reply(
            chunks
                .map(|chunks| v1::ReadManifestReply { chunks: chunks.into_iter().map(Into::into).collect() }),
        )
    }

    async fn find_own(
        &self,
        request: Request<v1::FindOwnRequest>,
    ) -> Result<Response<v1::FindOwnReply>, Status> {
        let (caller, hashes, place) = inbound::find_own(request.into_inner()).map_err(to_status)?;
        let found = self.core.find_own(caller, hashes, place).await;
        self.reply(found.map(|found| v1::FindOwnReply {
            owned: found.owned,
            seal: found.seal.map(Into::into),
            openers: found.openers.into_iter().map(Into::into).collect(),
        }))
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> Result<Response<v1::ListReply>, Status> {
        let (caller, query) = inbound::list(request.into_inner()).map_err(to_status)?;
        let page = self.core.list(caller, query).await;
        self.reply(page.map(|(entries, more)| v1::ListReply {
            entries: entries.into_iter().map(Into::into).collect(),
            more,
        }))
    }

    async fn changes(
        &self,
        request: Request<v1::ChangesRequest>,
    ) -> Result<Response<v1::ChangesReply>, Status> {
        let (caller, query, wait) = feed::query(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.changes(caller, query, wait).await.map(feed::page))
    }

    async fn open_sessions(
        &self,
        request: Request<v1::OpenSessionsRequest>,
    ) -> Result<Response<v1::OpenSessionsReply>, Status> {
        let sessions = inbound::sessions(request.into_inner()).map_err(to_status)?;
        let opened = self.core.open_sessions(sessions).await;
        let stage_bytes_max = self.core.stage.told_bytes_max();
        self.reply(opened.map(|ttl_ms| v1::OpenSessionsReply { ttl_ms, stage_bytes_max }))
    }

    async fn check_volume(
        &self,
        request: Request<v1::CheckVolumeRequest>,
    ) -> Result<Response<v1::CheckVolumeReply>, Status> {
        let v1::CheckVolumeRequest { volume, from, remove } = request.into_inner();
        let checked = Filer::check_volume(self, VolumeId(volume), &from, remove).await;
        self.reply(checked.map(outbound::volume_checked))
    }

    async fn check_contents(
        &self,
        request: Request<v1::CheckContentsRequest>,
    ) -> Result<Response<v1::CheckContentsReply>, Status> {
        let after = request.into_inner().after;
        let after = (!after.is_empty()).then(|| ContentHash::from_wire("check_contents.after", &after));
        let after = after.transpose()?;
        self.reply(Filer::check_contents(self, after).await.map(outbound::contents_checked))
    }

    async fn backups(
        &self,
        request: Request<v1::BackupsRequest>,
    ) -> Result<Response<v1::BackupsReply>, Status> {
        self.reply(backups::change(self, request.into_inner()).await)
    }

    async fn read_backup(
        &self,
        request: Request<v1::ReadBackupRequest>,
    ) -> Result<Response<v1::ReadBackupReply>, Status> {
        let v1::ReadBackupRequest { id, offset } = request.into_inner();
        let piece = self.read_backup_piece(BackupId::from_wire("read_backup.id", &id)?, offset).await;
        self.reply(piece.map(|data| v1::ReadBackupReply { data: data.into() }))
    }

    async fn filer_status(
        &self,
        _request: Request<v1::FilerStatusRequest>,
    ) -> Result<Response<v1::FilerStatusReply>, Status> {
        if self.core.group.is_told_elsewhere() {
            let text = "this filer does not lead; the leader knows how the filers are";
            return Err(self.refuse(Failure::new(ErrorCode::NotLeader, text)));
        }
        self.reply(self.core.sums().await.map(|sums| self.status(sums)))
    }

    async fn change_filers(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        let request = request.into_inner();
        let change = wanted_change(&request)?;
        let Some(group) = self.group() else {
            let text =
                "the filers of this cluster share a database and form no group: start another, or stop one";
            return Err(self.refuse(Failure::new(ErrorCode::PreconditionFailed, text)));
        };
        let changed = group.change_members(&request.member, change, request.dry_run).await;
        self.reply(changed.map(changed_out).map_err(Failure::from))
    }

    async fn bootstrap(
        &self,
        request: Request<v1::BootstrapRequest>,
    ) -> Result<Response<v1::BootstrapReply>, Status> {
        let v1::BootstrapRequest { tenant_name, token_hash, renew } = request.into_inner();
        let token = array("bootstrap.token_hash", &token_hash).map_err(Failure::from).map_err(to_status)?;
        let known = self.bootstrap_once(&tenant_name, TokenHash(token), renew).await;
        self.reply(known.map(|known| v1::BootstrapReply { known }))
    }

    async fn list_tenants(
        &self,
        request: Request<v1::ListTenantsRequest>,
    ) -> Result<Response<v1::ListTenantsReply>, Status> {
        let (token, which) = tenants::which(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.tenants(token, which).await.map(tenants::tenants))
    }

    async fn audit(&self, request: Request<v1::AuditRequest>) -> Result<Response<v1::AuditReply>, Status> {
        let (token, wanted) = audit::query(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.audit(token, wanted).await.map(audit::page))
    }

    async fn list_shares(
        &self,
        request: Request<v1::ListSharesRequest>,
    ) -> Result<Response<v1::ListSharesReply>, Status> {
        let (caller, after, limit) = shares::page(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.shares(caller, after, limit).await.map(shares::shares))
    }

    async fn uploads(
        &self,
        request: Request<v1::UploadsRequest>,
    ) -> Result<Response<v1::UploadsReply>, Status> {
        let (caller, asked) = uploads::asked(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.uploads(caller, asked).await.map(uploads::told))
    }

    async fn usage(&self, request: Request<v1::UsageRequest>) -> Result<Response<v1::UsageReply>, Status> {
        self.reply(usage::answer(&self.core, request.into_inner()).await)
    }

    async fn encryption(
        &self,
        request: Request<v1::EncryptionRequest>,
    ) -> Result<Response<v1::EncryptionReply>, Status> {
        let v1::EncryptionRequest { caller, ask } = request.into_inner();
        match required("encryption.ask", ask)? {
            Ask::Path(path) => {
                let (caller, path) =
                    (inbound::caller(caller).map_err(to_status)?, text("encryption.path", path)?);
                self.reply(self.core.encryption(caller, path).await.map(encryption::at_path))
            }
            Ask::Cluster(_) => {
                let token = inbound::token(caller).map_err(to_status)?;
                self.reply(self.core.cluster_encryption(token).await.map(encryption::of_cluster))
            }
            Ask::Chunking(path) => {
                let (caller, path) =
                    (inbound::caller(caller).map_err(to_status)?, text("encryption.chunking", path)?);
                self.reply(self.core.chunking(caller, path).await.map(chunking::at_path))
            }
        }
    }

    async fn keep_keys(
        &self,
        request: Request<v1::KeepKeysRequest>,
    ) -> Result<Response<v1::KeepKeysReply>, Status> {
        let (done, wanted) = encryption::kept(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.keep_keys(done, wanted).await.map(encryption::keys))
    }

    async fn list_keys(
        &self,
        request: Request<v1::ListKeysRequest>,
    ) -> Result<Response<v1::ListKeysReply>, Status> {
        let (token, page) = tenants::keys_page(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.tenant_keys(token, page).await.map(tenants::keys))
    }

    async fn list_people(
        &self,
        request: Request<v1::ListPeopleRequest>,
    ) -> Result<Response<v1::ListPeopleReply>, Status> {
        let (token, wanted) = people::wanted(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.people(token, wanted).await.map(people::page))
    }

    async fn permissions(
        &self,
        request: Request<v1::PermissionsRequest>,
    ) -> Result<Response<v1::PermissionsReply>, Status> {
        let (caller, asked) = permissions::asked(request.into_inner()).map_err(to_status)?;
        self.reply(self.core.permissions(caller, asked).await.map(permissions::told))
    }
}

/// Returns the first failure if every command failed because this filer is unavailable or not the leader.
fn elsewhere<T>(answers: &[Result<T, Failure>]) -> Option<Failure> {
    let is_elsewhere = |answer: &Result<T, Failure>| matches!(answer, Err(failure) if matches!(failure.code, ErrorCode::NotLeader | ErrorCode::Unavailable));
    let all = answers.iter().all(is_elsewhere);
    answers.first().filter(|_| all).and_then(|first| first.as_ref().err()).cloned()
}

impl Filer {
    fn reply<T>(&self, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        result.map(Response::new).map_err(|failure| self.refuse(failure))
    }

    /// Converts a failure to a gRPC status. A `not_leader` status includes the leader's address, if known.
    fn refuse(&self, failure: Failure) -> Status {
        let leader =
            (failure.code == ErrorCode::NotLeader).then(|| self.core.group.leader_address()).flatten();
        let status = to_status(failure);
        match leader {
            Some(address) => with_leader(status, &address),
            None => status,
        }
    }

    async fn begin_put(&self, request: v1::BeginRequest) -> Result<v1::BeginReply, Failure> {
        let caller = inbound::caller(request.caller)?;
        let (put, known) = inbound::put_file(required("begin.put", request.put)?)?;
        let asked = outbound::Asked::put(&put);
        let numbered = match request.session.is_empty() {
            true => None,
            false => Some((SessionId::from_wire("begin.session", &request.session)?, request.sequence)),
        };
        match self.core.begin(caller, put, (known, request.size), numbered).await? {
            Begun::Go(checked, _) if checked.seal.is_some() && !request.encrypts => {
                let text = "what comes there is to be encrypted, and this gateway is too old for that";
                Err(Failure::new(ErrorCode::KeyUnavailable, text))
            }
            Begun::Go(checked, opener) => Ok(v1::BeginReply {
                tenant: checked.tenant.to_wire(),
                seal: checked.seal.map(Into::into),
                stage_bytes_max: self.core.stage.bytes_max(),
                by_content: checked.chunking == Chunking::Content,
                was_asked: checked.was_asked,
                opener: opener.map(Into::into),
                finished: None,
            }),
            Begun::Done(checked, answer) => Ok(v1::BeginReply {
                tenant: checked.tenant.to_wire(),
                finished: Some(outbound::outcome(asked, Ok(answer))),
                ..Default::default()
            }),
        }
    }

    fn status(&self, sums: Sums) -> v1::FilerStatusReply {
        let group = self.group_status();
        let ready = self.ready();
        let counters = sums.counters;
        v1::FilerStatusReply {
            cluster: self.config.cluster.to_wire(),
            raft_term: group.term,
            raft_applied: group.applied.map_or(0, |position| position.index),
            log_time_ms: sums.log_ms,
            tenants: sums
                .tenants
                .into_iter()
                .map(|(id, name, usage)| tenants::usage(id, name, &usage))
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
            garbage: Some(outbound::garbage(sums.garbage, &self.core.collecting.lock())),
            staging: Some(outbound::staging(sums.staging, &self.core.stage)),
            merger: Some(outbound::merger(self.core.merging.lock().clone())),
            reconciler: Some(outbound::reconciler(*self.core.reconciling.lock())),
            dedup_across_tenants: self.core.dedup_across_tenants,
            filers_problem: self.core.group.problem().unwrap_or_default(),
            filers: members_out(group),
        }
    }
}
