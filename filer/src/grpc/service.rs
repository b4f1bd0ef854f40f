//! The gRPC request handlers.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{SessionId, VolumeId};
use hay_common::model::Durability;
use hay_consensus::grpc::scrub_members;
use hay_metadata::action::Outcome;
use hay_metadata::call::Method;
use hay_metadata::caller::Caller;
use hay_metadata::files::{BeginPut, BeginResult};
use hay_metadata::lookup::Resolved;
use hay_metadata::losses::LossRequest;
use hay_namespace::limits::TENANTS_REPORTED_MAX;
use hay_namespace::query::ClusterTotals;
use hay_namespace::schema::values::Answer;
use hay_rpc::convert::{WireId, decode_caller, decode_request, from_postcard, optional, to_postcard};
use hay_rpc::permissions::authorize_request;
use hay_rpc::v1;
use hay_rpc::{AsFollower, Peer, Role, to_status, with_leader};
use tonic::{Request, Response, Status};

use super::commands::{ReplyContext, decode_command};
use super::replies;
use crate::server::Filer;
use crate::server::core::{AddressedCommand, check_batch_size};
use crate::server::dispatch::commands::BeginOutcome;
use crate::server::requests::follower::ReadAs;

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::filer_server::Filer for Filer {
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
        let role = read_as(&request);
        let items = request.into_inner().items.into_iter().map(TryInto::try_into).collect();
        let results =
            self.core.resolve_all(role, items).await.map_err(|failure| self.error_status(failure))?;
        let resolved = |(entry, chunks, tree)| (Resolved { entry, chunks }, tree);
        let items = results.into_iter().map(|result| result.map(resolved).into()).collect();
        Ok(Response::new(v1::ResolveBatchReply { items }))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Reply<v1::QueryReply> {
        self.reply(self.serve_request(Method::Query, request).await)
    }

    async fn changes(&self, request: Request<v1::QueryRequest>) -> Reply<v1::QueryReply> {
        self.reply(self.serve_request(Method::Changes, request).await)
    }

    async fn perform(&self, request: Request<v1::QueryRequest>) -> Reply<v1::QueryReply> {
        self.reply(self.serve_request(Method::Perform, request).await)
    }

    async fn query_s3(&self, request: Request<v1::QueryS3Request>) -> Reply<v1::QueryS3Reply> {
        let role = read_as(&request);
        let (token, query) = decode(request)?;
        self.reply(self.core.query_s3(role, token, query).await)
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
            LossRequest::Files(query) => match query.caller.scope {
                Some(scope) => Err(scope.refusal()),
                None => self.lost_files(*query).await.map(|files| to_postcard(&files)),
            },
            LossRequest::Abandon(volume) => self.abandon_copies(volume).await.map(|()| Bytes::new()),
            LossRequest::Fence(volume) => self.fence_volume(volume).await.map(|()| Bytes::new()),
            LossRequest::Fenced(volumes) => self.fenced_among(volumes).await.map(|found| to_postcard(&found)),
        };
        self.reply(reply.map(|reply| v1::LossesReply { reply }))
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
}

fn read_as<Q>(request: &Request<Q>) -> ReadAs {
    request.extensions().get::<AsFollower>().map_or(ReadAs::Leader, |_| ReadAs::Follower)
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

    /// Checks the sender of a request of `hay_metadata::call`, and answers it.
    async fn serve_request(
        &self,
        method: Method,
        message: Request<v1::QueryRequest>,
    ) -> Result<v1::QueryReply, Failure> {
        // The guard names the peer of every call. Only tests and benchmarks, which stand in for a gateway, bypass it.
        let role = message.extensions().get::<Peer>().map_or(Role::Gateway, |peer| peer.role);
        let read_as = read_as(&message);
        let message = message.into_inner();
        let caller = decode_caller(message.caller)?;
        let request = decode_request(&message.request)?;
        authorize_request(role, method, request.description())?;
        hay_namespace::scope::check_request(&caller, &request)?;
        Ok(v1::QueryReply { reply: self.answer(read_as, caller, request).await? })
    }

    async fn begin_put(&self, begin: BeginPut) -> Result<v1::BeginReply, Failure> {
        let context = ReplyContext::for_put(begin.put.path.clone(), begin.put.attributes());
        match self.core.begin(begin).await? {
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
