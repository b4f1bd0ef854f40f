//! Reports the labels of files, and parses those of a write.

use hay_api as api;
use hay_cluster_client::filer::Intent;
use hay_cluster_client::filer::labels::{FileLabels, LABELS_QUERY_PATHS_MAX, Labels, NewLabels};
use hay_cluster_client::filer::requests::LabelsAt;
use hay_cluster_client::filer::s3::S3Code;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_s3::documents::tags;
use hay_s3::headers::{name_of, object_settings};
use hay_s3::limits::OBJECT_TAGS_MAX;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::batch::read_paths;
use super::call::respond;
use super::table::{Operation, RawCall, serve_raw};
use super::tree::BatchTrees;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::conditions::entity_tag;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::meters::RouteLabel;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_raw!(READ_LABELS, |call| read_labels(call)).label(RouteLabel::List)]
}

async fn read_labels(RawCall { app, caller, request, .. }: RawCall<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let (body, _memory) = read_paths(app, &api::READ_LABELS, request.body).await?;
    if body.paths.len() > LABELS_QUERY_PATHS_MAX {
        let message =
            format!("`paths` has {} items; send at most {LABELS_QUERY_PATHS_MAX}", body.paths.len());
        return Err(HttpError::new(ErrorCode::TooLarge, message));
    }
    let _permit = app.admission.request_permit().await?;
    let trees = BatchTrees::new(caller, Intent::Read);
    let mut opened = Vec::new();
    for path in &body.paths {
        opened.push(open(app, &trees, path).await?);
    }
    let tree_of = |file: &Option<(String, Authenticated)>| file.as_ref().map(|(_, caller)| caller.tree());
    let mut list = api::LabelsList::default();
    for group in opened.chunk_by(|one, other| tree_of(one) == tree_of(other)) {
        let Some(Some((_, caller))) = group.first() else {
            list.files.extend(group.iter().map(|_| None));
            continue;
        };
        let paths = group.iter().flatten().map(|(path, _)| path.clone()).collect();
        list.files.extend(query(app, caller, paths).await?.into_iter().map(|file| file.map(file_json)));
    }
    // The query audits no denial. Opening the path by itself does, which `trees` may have skipped.
    for ((path, opened), file) in body.paths.iter().zip(&opened).zip(&list.files) {
        if opened.is_some() && file.is_none() {
            open(app, &BatchTrees::new(caller, Intent::Read), path).await?;
        }
    }
    Ok(respond(&api::READ_LABELS, list))
}

/// Returns the path within its tree, or `None` if it is invalid or the caller has no access to that tree.
async fn open(app: &App, trees: &BatchTrees, path: &str) -> Result<Option<(String, Authenticated)>, Failure> {
    let Ok(path) = TreePath::parse_unencoded(path) else { return Ok(None) };
    match trees.open(app, path).await {
        Ok((path, caller)) => Ok(Some((path.into_string(), caller))),
        Err(failure) if failure.code.remedy() == Remedy::FixRequest => Ok(None),
        Err(failure) => Err(failure),
    }
}

async fn query(
    app: &App,
    caller: &Authenticated,
    paths: Vec<String>,
) -> Result<Vec<Option<FileLabels>>, Failure> {
    app.deps.filer.call(token(caller), LabelsAt { paths }).await
}

fn file_json(file: FileLabels) -> api::FileLabels {
    let Labels { headers, tags, runs_scripts } = file.labels;
    let mut json = api::FileLabels::default();
    json.etag = entity_tag(file.hash);
    json.headers = headers.into_iter().map(|(header, value)| (name_of(header).to_owned(), value)).collect();
    json.tags = tags.map(|tags| tags.into_iter().collect());
    json.runs_scripts = runs_scripts;
    json.has_acl = file.has_acl;
    json.locked = file.is_locked;
    json.encryption = file.encryption;
    json.allows_plaintext = file.allows_plaintext;
    json
}

/// Accepts what S3 would store.
pub(super) fn parse_labels(json: Option<&api::Labels>) -> Result<Option<Box<NewLabels>>, Failure> {
    let Some(json) = json else { return Ok(None) };
    let invalid =
        |failure: Failure| invalid_argument(format!("invalid `labels`: {}", S3Code::of(&failure).1));
    let mut headers = Vec::new();
    for (name, value) in &json.headers {
        let not_stored =
            || invalid_argument(format!("`labels` has the header {name:.100}, which S3 would not store"));
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let settings = object_settings(&HeaderMap::from_iter(header)).map_err(invalid)?;
        let stored = settings.headers.into_iter().find(|(header, _)| name_of(*header) == name);
        headers.push(stored.ok_or_else(not_stored)?);
    }
    let tags = tags::checked(json.tags.clone().into_iter().collect(), OBJECT_TAGS_MAX).map_err(invalid)?;
    let labels = Labels { headers, tags: Some(tags), runs_scripts: json.runs_scripts };
    Ok(Some(Box::new(NewLabels::Stated(labels))))
}
