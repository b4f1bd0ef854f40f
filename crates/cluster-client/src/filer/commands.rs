//! The filer's operations that change metadata on behalf of a caller. Each command is sent with a [`Ticket`],
//! a sequence number in a session, which the filer applies at most once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{
    ContentHash, CopyId, EntryId, ImportId, ManifestId, PrincipalId, SessionId, ShareId, UploadId,
};
use hay_common::model::Md5;
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::caller::{Caller, Idempotency};
use hay_metadata::files::{
    AddReferences, BeginPut, BeginResult, Compose, Delete, Deleted, Discard, Extension, MakeDirectory,
    NewContent, Put, PutFile, PutStaged, SourceFile,
};
use hay_metadata::permissions::SetPermission;
use hay_metadata::shares::{ImportProgress, ImportShared, Sharing, SharingChange};
use hay_metadata::tenants::{Administer, Change};
use hay_metadata::uploads::{
    AddChunks, BeginUpload, CompleteRechunked, CompleteUpload, JoinUploads, Upload, UploadOp, UploadProgress,
};
use hay_rpc::convert::required;
use hay_rpc::v1;
use tonic::Request;

use super::{FilerClient, Session, Ticket, is_unanswered};
use crate::grpc::{into_reply, single_result};

impl FilerClient {
    /// Commits an action that references no new copy, and can therefore use any live session.
    pub async fn commit(&self, caller: Caller, action: Action) -> Result<Outcome, Failure> {
        self.commit_file(caller, action, None).await
    }

    /// Like [`FilerClient::commit`]. `md5` is that of the file which the action publishes.
    async fn commit_file(
        &self,
        caller: Caller,
        action: Action,
        md5: Option<Md5>,
    ) -> Result<Outcome, Failure> {
        let session = self.session().await?;
        let ticket = session.ticket();
        let command = encode_command(caller, &ticket, action.clone(), md5);
        // Only a rejection of the first attempt proves that the command was not applied. After an unanswered
        // attempt it may have been, so it must not be resent with another ticket.
        match ticket.track(self.send(command.clone()).await) {
            Err(failure) if failure.code == ErrorCode::SessionExpired => {
                self.0.sessions.retire(session.id());
                self.commit_file_with(caller, &self.session().await?.ticket(), action, md5).await
            }
            // The command was queued, as bulk steps are, and thousands of ordinary commands overtook it.
            Err(failure) if failure.code == ErrorCode::SequencePassed => {
                let ticket = Box::pin(self.0.slow_sessions.session()).await?.ticket();
                Box::pin(self.commit_file_with(caller, &ticket, action, md5)).await
            }
            Err(failure) if is_unanswered(&failure) => {
                let result = self.retry(command, |command| self.send(command), failure).await;
                self.settle(caller, &ticket, result).await
            }
            result => result,
        }
    }

    /// Commits `action` under `ticket`, at most once. An action that references new copies needs a ticket of
    /// the session in which they were appended.
    ///
    /// After `copy_gone`, the caller must store the chunks again and retry with the same ticket. After
    /// `session_expired`, it must do so with a ticket from another session. Other transient failures have
    /// already been retried.
    pub async fn commit_with(
        &self,
        caller: Caller,
        ticket: &Ticket,
        action: Action,
    ) -> Result<Outcome, Failure> {
        self.commit_file_with(caller, ticket, action, None).await
    }

    /// Like [`FilerClient::commit_with`]. `md5` is that of the file which the action publishes.
    async fn commit_file_with(
        &self,
        caller: Caller,
        ticket: &Ticket,
        action: Action,
        md5: Option<Md5>,
    ) -> Result<Outcome, Failure> {
        let command = encode_command(caller, ticket, action, md5);
        let send = |command| async move { ticket.track(self.send(command).await) };
        let result = self.with_retries(command, send).await;
        self.settle(caller, ticket, self.retire_if_expired(ticket.session(), result)).await
    }

    /// Makes a refusal final. Most refusals are not stored, so an unanswered attempt that still waits in another
    /// filer could be applied after the caller was told "not found". An empty command uses up the ticket first.
    async fn settle<T>(
        &self,
        caller: Caller,
        ticket: &Ticket,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        // After `is_link`, the caller continues at the link's target.
        let is_final = |code: ErrorCode| code.remedy() == Remedy::FixRequest && code != ErrorCode::IsLink;
        let refusal = match result {
            Err(refusal) if ticket.is_in_doubt() && is_final(refusal.code) => refusal,
            result => return result,
        };
        // This code is also the reply to a ticket that another command has used.
        if refusal.code != ErrorCode::InvalidArgument {
            let nothing = Discard { chunks: Vec::new(), manifest: None, stored_bytes: 0 };
            let command = encode_command(caller, ticket, Action::Discard(nothing), None);
            let used = Box::pin(self.with_retries(command, |command| self.send(command))).await;
            // A stored refusal is repeated.
            if used.err().is_none_or(|failure| failure.code == refusal.code) {
                return Err(refusal);
            }
        }
        Err(unknown_outcome(&refusal))
    }

    /// Sends a command once, and updates [`FilerClient::stage_bytes_max`] from the reply.
    pub(super) async fn send(&self, command: v1::Command) -> Result<Outcome, Failure> {
        let request = Request::new(v1::CommitBatchRequest { commands: vec![command] });
        let reply = into_reply(self.0.filer.commit_batch(request).await)?;
        let outcome = single_result(reply.outcomes, "commit_batch")?;
        self.0.stage_bytes_max.store(reply.stage_bytes_max, Ordering::Relaxed);
        Outcome::try_from(outcome)
    }

    fn retire_if_expired<T>(&self, session: SessionId, result: Result<T, Failure>) -> Result<T, Failure> {
        if let Err(failure) = &result
            && failure.code == ErrorCode::SessionExpired
        {
            self.0.sessions.retire(session);
            self.0.slow_sessions.retire(session);
        }
        result
    }

    /// Checks a put before any bytes are stored, and commits it if no bytes need to be sent. See
    /// [`BeginPut`].
    pub async fn begin(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: &PutFile,
        content: Option<(NewContent, Option<Md5>)>,
        size: Option<u64>,
    ) -> Result<BeginResult, Failure> {
        let (session, sequence) = (ticket.session(), ticket.sequence());
        let begin = BeginPut {
            caller,
            put: put.clone(),
            content: content.map(|(content, _)| content),
            md5: content.and_then(|(_, md5)| md5),
            size,
            ticket: Some((session, sequence)),
        };
        let send = |request: v1::BeginRequest| async move {
            ticket.track(into_reply(self.0.filer.begin(Request::new(request)).await))
        };
        let result = self.with_retries(begin.into(), send).await;
        let reply = self.settle(caller, ticket, self.retire_if_expired(session, result)).await?;
        BeginResult::try_from(reply)
    }

    /// Creates or replaces a file with `content`. Fails as [`FilerClient::commit_with`] does.
    pub async fn put(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        content: NewContent,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        let action = Action::PutFile(PutFile { content, ..put });
        put_result(self.commit_file_with(caller, ticket, action, md5).await?)
    }

    /// Puts a single-chunk file whose bytes are staged in the command.
    ///
    /// `copy_gone` means that staging is disabled and the tenant does not own the content. Nothing was done,
    /// and the caller must continue the put with the same ticket. Other failures are as for
    /// [`FilerClient::commit_with`].
    pub async fn put_staged(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutStaged,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        put_result(self.commit_file_with(caller, ticket, Action::PutStaged(put), md5).await?)
    }

    /// Publishes a file composed from `sources`. It may share the manifest of one of them.
    ///
    /// Fails with `source_changed`, without effect, if a source has changed. Other failures are as for
    /// [`FilerClient::commit_with`].
    pub async fn compose(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        content: NewContent,
        sources: Vec<SourceFile>,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        let compose = Compose { file: PutFile { content, ..put }, sources };
        put_result(self.commit_file_with(caller, ticket, Action::Compose(compose), md5).await?)
    }

    /// Replaces the end of a file. The content of `put` is its new last chunk, or empty.
    ///
    /// After `copy_gone`, nothing was done, and the caller must build the whole file. Other failures are as for
    /// [`FilerClient::compose`].
    pub async fn append(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        extension: Box<Extension>,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        match self.commit_file_with(caller, ticket, Action::Append(put, extension), md5).await {
            // The caller would continue with other tickets, and might append twice.
            Err(refusal) if refusal.code == ErrorCode::CopyGone && ticket.is_in_doubt() => {
                Err(unknown_outcome(&refusal))
            }
            outcome => put_result(outcome?),
        }
    }

    /// Like [`FilerClient::append`], with the chunk's bytes in the command. After `copy_gone`, the caller must continue
    /// with [`FilerClient::append`] and the same ticket.
    pub async fn append_staged(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutStaged,
        extension: Box<Extension>,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        put_result(self.commit_file_with(caller, ticket, Action::AppendStaged(put, extension), md5).await?)
    }

    /// Adds references to an unpublished manifest. Fails as [`FilerClient::commit_with`] does.
    pub async fn add_references(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        add: AddReferences,
    ) -> Result<(), Failure> {
        self.commit_with(caller, &session.ticket(), Action::AddReferences(add)).await.map(drop)
    }

    /// Abandons an unpublished manifest.
    pub async fn abandon_manifest(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> Result<(), Failure> {
        self.commit_with(caller, &session.ticket(), Action::AbandonManifest { manifest }).await.map(drop)
    }

    /// Discards the data stored for a failed upload. No command that references this data may be sent
    /// afterwards.
    pub async fn discard(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        discard: Discard,
    ) -> Result<(), Failure> {
        self.commit_with(caller, &session.ticket(), Action::Discard(discard)).await.map(drop)
    }

    /// Creates a directory.
    pub async fn make_directory(&self, caller: Caller, mkdir: MakeDirectory) -> Result<Put, Failure> {
        put_result(self.commit(caller, Action::MakeDirectory(mkdir)).await?)
    }

    /// Removes a file or directory with one command. While the result has `more` set, repeat the call with
    /// the result's `directory`.
    pub async fn delete(
        &self,
        caller: Caller,
        delete: Delete,
        directory: Option<EntryId>,
    ) -> Result<Deleted, Failure> {
        let action = match directory {
            Some(directory) => Action::ContinueDelete(directory, delete),
            None => Action::Delete(delete),
        };
        let Outcome { removed, more, directory, .. } = self.commit(caller, action).await?;
        Ok(Deleted { removed, more, directory })
    }

    /// Reports that `copy` was found corrupt or missing. Writes stop deduplicating against it, so the next
    /// put of the content stores a new copy. Has no effect if the tenant owns the content through another
    /// copy.
    pub async fn report_damaged(
        &self,
        caller: Caller,
        hash: ContentHash,
        copy: CopyId,
    ) -> Result<(), Failure> {
        self.commit(caller, Action::ReportDamaged { hash, copy }).await.map(drop)
    }

    /// Applies an administrative change and returns [`Outcome::id`].
    pub async fn administer(
        &self,
        caller: Caller,
        change: Change,
        idempotency: Option<Idempotency>,
    ) -> Result<Option<[u8; 16]>, Failure> {
        Ok(self.commit(caller, Action::Administer(Administer { change, idempotency })).await?.id)
    }

    /// Grants or revokes a permission.
    pub async fn set_permission(&self, caller: Caller, set: SetPermission) -> Result<(), Failure> {
        self.commit(caller, Action::SetPermission(set)).await.map(drop)
    }

    /// Creates or revokes a share, or creates a link. Returns the id of a new share, as in [`Outcome::id`].
    pub async fn change_sharing(
        &self,
        caller: Caller,
        change: SharingChange,
        idempotency: Option<Idempotency>,
    ) -> Result<Option<ShareId>, Failure> {
        let outcome = self.commit(caller, Action::Sharing(Sharing { change, idempotency })).await?;
        Ok(outcome.id.and_then(|id| ShareId::from_slice(&id)))
    }

    /// Starts an import. A small import completes in this call.
    pub async fn import_shared(
        &self,
        caller: Caller,
        import: ImportShared,
        idempotency: Option<Idempotency>,
    ) -> Result<ImportProgress, Failure> {
        self.import_step(caller, Sharing { change: SharingChange::Import(import), idempotency }).await
    }

    /// Imports the next batch of an unfinished import.
    pub async fn continue_import(&self, caller: Caller, import: ImportId) -> Result<ImportProgress, Failure> {
        let change = SharingChange::ContinueImport { import, batch_size: 0 };
        self.import_step(caller, Sharing { change, idempotency: None }).await
    }

    async fn import_step(&self, caller: Caller, step: Sharing) -> Result<ImportProgress, Failure> {
        Ok(required("outcome.import", self.commit(caller, Action::Sharing(step)).await?.import)?)
    }

    /// Starts an upload and returns its id, as in [`Outcome::id`].
    pub async fn begin_upload(
        &self,
        caller: Caller,
        begin: BeginUpload,
    ) -> Result<Option<UploadId>, Failure> {
        let outcome = self.commit(caller, Action::Upload(UploadOp::Begin(begin))).await?;
        Ok(outcome.id.and_then(|id| UploadId::from_slice(&id)))
    }

    /// Adds chunks to an upload. Fails with `upload_conflict` if the upload is complete or another request
    /// has advanced it. Other failures are as for [`FilerClient::commit_with`].
    pub async fn add_chunks(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        add: AddChunks,
    ) -> Result<(), Failure> {
        self.commit_with(caller, &session.ticket(), Action::Upload(UploadOp::AddChunks(add))).await.map(drop)
    }

    /// Sets the size of an upload that was started without one.
    pub async fn set_upload_size(&self, caller: Caller, upload: UploadId, size: u64) -> Result<(), Failure> {
        self.commit(caller, Action::Upload(UploadOp::SetSize { upload, size })).await.map(drop)
    }

    /// Publishes an upload as a file. Fails with `upload_conflict` if its progress differs from `progress`.
    pub async fn complete_upload(
        &self,
        caller: Caller,
        upload: &Upload,
        progress: UploadProgress,
        root: ContentHash,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        let complete = CompleteUpload { upload: upload.id, path: upload.path.clone(), progress, root };
        upload_result(
            upload,
            self.commit_file(caller, Action::Upload(UploadOp::Complete(complete)), md5).await?,
        )
    }

    /// Like `complete_upload`, but publishes the rechunked `content` and releases the original chunks.
    /// `client_metadata` replaces the upload's. Can also fail as [`FilerClient::commit_with`] does.
    pub async fn complete_rechunked_upload(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        upload: &Upload,
        content: NewContent,
        client_metadata: String,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        let op = UploadOp::CompleteRechunked(CompleteRechunked {
            upload: upload.id,
            path: upload.path.clone(),
            progress: upload.progress,
            content,
            client_metadata,
        });
        upload_result(
            upload,
            self.commit_file_with(caller, &session.ticket(), Action::Upload(op), md5).await?,
        )
    }

    /// Aborts an upload. A manager of the tree can abort another principal's upload by setting `started_by`.
    pub async fn abort_upload(
        &self,
        caller: Caller,
        upload: UploadId,
        started_by: Option<PrincipalId>,
    ) -> Result<(), Failure> {
        self.commit(caller, Action::Upload(UploadOp::Abort { upload, started_by })).await.map(drop)
    }

    /// Removes the stored result of a completed upload. Its file stays.
    pub async fn forget_upload(&self, caller: Caller, upload: UploadId) -> Result<(), Failure> {
        self.commit(caller, Action::Upload(UploadOp::Forget { upload })).await.map(drop)
    }

    /// Concatenates several uploads into one file.
    pub async fn join_uploads(
        &self,
        caller: Caller,
        join: JoinUploads,
        md5: Option<Md5>,
    ) -> Result<Put, Failure> {
        put_result(self.commit_file(caller, Action::Upload(UploadOp::Join(join)), md5).await?)
    }
}

/// Builds the message that every retry sends unchanged.
fn encode_command(caller: Caller, ticket: &Ticket, action: Action, md5: Option<Md5>) -> v1::Command {
    Command { caller, session: ticket.session(), sequence: ticket.sequence(), action, md5 }.into()
}

fn unknown_outcome(refusal: &Failure) -> Failure {
    let text = format!(
        "the outcome of the request's first attempt is unknown, and a retry was refused ({}); try again",
        refusal.message
    );
    Failure::new(ErrorCode::Unavailable, text)
}

fn put_result(outcome: Outcome) -> Result<Put, Failure> {
    Ok(required("outcome.entry", outcome.into_put())?)
}

/// Adds the attributes that were given at the start of the upload, which the filer's reply omits.
fn upload_result(upload: &Upload, outcome: Outcome) -> Result<Put, Failure> {
    let mut put = put_result(outcome)?;
    put.entry.content_type = upload.attributes.content_type.clone();
    put.entry.user_metadata = upload.attributes.user_metadata.clone();
    Ok(put)
}
