//! Reads MinIO's users, keys and policies, and hands their translation to `hay apply`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use futures::future::LocalBoxFuture;

use crate::error::{Error, Result};
use crate::iam::{self, Translation};
use crate::options::{AccountSource, Options};
use crate::report::Note;
use crate::run::{Reporter, Run};
use crate::settings::Dialect;
use crate::source::Source;
use crate::state::AccountFiles;

/// Whether a document changes the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplyMode {
    Check,
    Apply,
}

/// `hay apply`, which is part of the command line.
pub trait Applier {
    /// Returns the reason if the target would refuse to import this key.
    fn check_key(&self, id: &str, secret: &str) -> std::result::Result<(), String>;

    /// Returns the warnings.
    fn apply<'a>(
        &'a self,
        document: &'a Path,
        mode: ApplyMode,
    ) -> LocalBoxFuture<'a, std::result::Result<Vec<String>, String>>;
}

pub(crate) struct Accounts<'a> {
    applier: &'a dyn Applier,
    /// `None` if no accounts are migrated.
    translation: Option<Translation>,
}

impl<'a> Accounts<'a> {
    /// `buckets` are those that the tenant has after the run.
    pub async fn read(
        source: &Source,
        options: &Options,
        buckets: &[String],
        applier: &'a dyn Applier,
        now_ms: u64,
    ) -> Result<Self> {
        let export = match &options.accounts {
            AccountSource::Export(path) => read_export(path)
                .map_err(|error| Error::Usage(format!("cannot read {}: {error}", path.display())))?,
            AccountSource::Source if source.dialect == Dialect::Minio => {
                source.iam_export().await.map_err(|error| Error::Accounts(error.to_string()))?.into()
            }
            _ => return Ok(Self { applier, translation: None }),
        };
        let context = iam::Context {
            tenant: &options.tenant,
            buckets,
            source_key_id: &source.key_id,
            now_ms,
            check_key: &|id, secret| applier.check_key(id, secret),
        };
        Ok(Self { applier, translation: Some(iam::translate(&export, &context).map_err(Error::Accounts)?) })
    }

    pub fn report(&self, reporter: &Reporter<'_>) {
        let Some(translation) = &self.translation else {
            return reporter.differs(Note::new(
                "accounts".to_owned(),
                "they are not copied; create them with `hay apply`",
            ));
        };
        for note in &translation.notes {
            reporter.differs(Note::new(note.subject.clone(), note.text.clone()));
        }
        for note in &translation.left_out {
            reporter.left_out(Note::new(note.subject.clone(), note.text.clone()));
        }
    }

    /// Writes the document without its secrets, for review.
    pub fn write(&self, files: AccountFiles<'_>) -> Result<()> {
        let Some(translation) = &self.translation else { return Ok(()) };
        files.write_document(&translation.document, &translation.policies)
    }

    /// Checks the document for a dry run, which has no state directory.
    pub async fn preview(&self, reporter: &Reporter<'_>) -> Result<()> {
        if self.translation.is_none() {
            return Ok(());
        }
        let directory =
            tempfile::tempdir().map_err(|cause| Error::State { path: std::env::temp_dir(), cause })?;
        let files = AccountFiles { directory: directory.path() };
        self.write(files)?;
        if let Err(error) = self.submit(files, ApplyMode::Check).await {
            reporter.failed(Note::new("accounts".to_owned(), error.to_string()));
        }
        Ok(())
    }

    /// Checks or applies the document in the state directory.
    pub async fn apply(&self, run: Run<'_>, mode: ApplyMode) -> Result<()> {
        let warnings = self.submit(run.state.accounts(), mode).await?;
        for warning in warnings.into_iter().filter(|_| mode == ApplyMode::Apply) {
            run.reporter.differs(Note::new("accounts".to_owned(), warning));
        }
        Ok(())
    }

    /// Returns the warnings. The secrets are on disk only meanwhile.
    async fn submit(&self, files: AccountFiles<'_>, mode: ApplyMode) -> Result<Vec<String>> {
        let Some(translation) = &self.translation else { return Ok(Vec::new()) };
        files.write_secrets(&translation.secrets)?;
        let result = self.applier.apply(&files.document_path(), mode).await;
        files.remove_secrets()?;
        result.map_err(Error::Accounts)
    }
}

fn read_export(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(iam::EXPORT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > iam::EXPORT_BYTES_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}
