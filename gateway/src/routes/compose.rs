//! Server-side copy (a PUT that names a source) and concatenation.

use std::collections::BTreeMap;
use std::sync::Arc;

use hay_client::filer::{Attributes, Condition, Idempotency, Intent, NewIds, Original, PutFile, Resolve};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::limits::COMPOSED_PARTS_MAX;
use hay_common::model::{EntryInfo, EntryKind};
use http::{HeaderMap, HeaderName};
use hyper::body::Body;
use schemars::JsonSchema;
use serde::Deserialize;

use super::Ask;
use super::growing::text;
use super::put::done;
use super::read::{Standing, find};
use super::table::{Operation, Parameter, Who, run};
use super::tree::{self, path_to_resolve};
use crate::app::App;
use crate::auth::Authenticated;
use crate::compose::{Origin, Piece, Target, keep_place, make, settle};
use crate::ingest::{apart, attributes_print, condition_print, write_condition};
use crate::meters::RouteLabel;
use crate::reply::entry::EntryJson;
use crate::reply::{Refusal, Reply};
use crate::request::attributes::{WrittenAttributes, metadata_pairs};
use crate::request::conditions::Conditions;
use crate::request::idempotency::Fingerprint;
use crate::request::path::TreePath;
use crate::request::{idempotency, json};

/// Header with the source path of a copy.
pub(super) const SOURCE: HeaderName = HeaderName::from_static("x-haystore-copy-source");
const SOURCE_RANGE: HeaderName = HeaderName::from_static("x-haystore-copy-source-range");
const SOURCE_MATCH: HeaderName = HeaderName::from_static("x-haystore-copy-source-if-match");

/// Request headers of a copying PUT.
pub(super) const COPY_HEADERS: [Parameter; 3] = [
    Parameter::text(
        "X-Haystore-Copy-Source",
        "Percent-encoded path of a file to copy on the server. The request must have no body.",
    ),
    Parameter::text(
        "X-Haystore-Copy-Source-Range",
        "`bytes=A-B` or `bytes=A-`: the range to copy, which must lie entirely within the source.",
    ),
    Parameter::text("X-Haystore-Copy-Source-If-Match", "The ETag that the source must have."),
];

/// Adds the responses, headers and errors common to operations that build a file from other files.
pub(super) fn writes(operation: Operation) -> Operation {
    operation
        .answers::<EntryJson>(200)
        .answers::<EntryJson>(201)
        .headers([
            Parameter::text("If-Match", "A list of ETags, or `*`. The existing file must match."),
            Parameter::text("If-None-Match", "`*` prevents overwriting an existing file."),
        ])
        .once()
        .fails([
            ErrorCode::NotFound,
            ErrorCode::IsDirectory,
            ErrorCode::NotDirectory,
            ErrorCode::PreconditionFailed,
            ErrorCode::RangeNotSatisfiable,
            ErrorCode::SourceChanged,
            ErrorCode::ShareWithdrawn,
            ErrorCode::TooLarge,
            ErrorCode::QuotaExceeded,
            ErrorCode::LinkRevoked,
            ErrorCode::LinkDangling,
            ErrorCode::StorageFull,
        ])
        .label(RouteLabel::Put)
}

pub(super) fn calls() -> Vec<Operation> {
    vec![
        writes(
            Operation::post("/api/nfs/concat", "joinFiles", Who::Editor)
                .to(run!(call => concat(call.app, call.caller, call.ask)))
                .takes::<Joining>(),
        )
        .about("Creates a file by concatenating files or byte ranges. The sources are unchanged."),
    ]
}

pub(super) fn bad(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

/// The destination of a write, with its preconditions and idempotency key (`once`).
pub(super) struct Wanted {
    pub(super) caller: Authenticated,
    pub(super) path: TreePath,
    pub(super) condition: Condition,
    pub(super) once: Option<String>,
}

impl Wanted {
    /// Parses the headers common to all writes.
    pub(super) async fn of(
        app: &App,
        (path, caller): (TreePath, Authenticated),
        headers: &HeaderMap,
    ) -> Result<Self, Refusal> {
        let conditions = Conditions::parse_for_write(headers)?;
        if conditions.can_never_hold() {
            app.whoami(&caller).await?;
            let text = "If-Match names no ETag that a file can have";
            return Err(Refusal::new(ErrorCode::PreconditionFailed, text));
        }
        if path.is_directory() {
            return Err(bad("a path that ends in a slash names a directory, which has no bytes").into());
        }
        Ok(Self { caller, path, condition: write_condition(&conditions), once: idempotency::key(headers)? })
    }

    /// Starts the fingerprint that identifies an idempotent retry.
    pub(super) fn print(&self, what: &str) -> Fingerprint {
        let print = Fingerprint::of(what).in_tree(self.caller.tree()).with(self.path.as_str().as_bytes());
        condition_print(print, &self.condition)
    }

    pub(super) fn target(&self, app: &App, attributes: Attributes, print: Fingerprint) -> Target {
        let fingerprint = print.finish();
        let put = PutFile {
            path: self.path.as_str().to_owned(),
            condition: self.condition.clone(),
            attributes,
            ids: NewIds::draw(app.deps.random.as_ref()),
            idempotency: self.once.clone().map(|key| Idempotency { key, fingerprint }),
        };
        Target { caller: self.caller, put }
    }
}

/// An inclusive byte range. Without `last`, it extends to the end of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: Option<u64>,
}

impl Span {
    /// Parses `A-B` or `A-`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse().ok().filter(|_| text.bytes().all(|b| b.is_ascii_digit()));
        let (first, last) = text.split_once('-')?;
        let first = number(first)?;
        let last = if last.is_empty() { None } else { Some(number(last)?) };
        last.is_none_or(|last| first <= last).then_some(Self { first, last })
    }

    /// Parses `bytes=A-B` strictly, because a copy of the wrong bytes would go unnoticed.
    fn of_source(text: &str) -> Result<Self, Failure> {
        let span = text.trim().strip_prefix("bytes=").and_then(Self::parse);
        span.ok_or_else(|| bad(format!("{text:?} is no range: say bytes=A-B, or bytes=A-")))
    }

    /// Returns the start and exclusive end of the range in a file of `size` bytes.
    fn within(self, size: u64) -> Result<(u64, u64), Failure> {
        let end = self.last.map_or(size, |last| last.saturating_add(1));
        if self.first < end && end <= size {
            return Ok((self.first, end));
        }
        let text = format!("the file has {size} bytes, and not all of those that are to be copied");
        Err(Failure::new(ErrorCode::RangeNotSatisfiable, text))
    }
}

/// A source file of a copy or concatenation.
struct Source {
    /// The path to resolve and the caller to resolve it as, in the form that `path_to_resolve` returns.
    at: (TreePath, Authenticated, String),
    range: Option<Span>,
    if_match: Option<ContentHash>,
}

fn tag(text: &str) -> Result<ContentHash, Failure> {
    let tag = text.trim().trim_matches('"').parse();
    tag.map_err(|_| bad(format!("{text:?} is no ETag of a file: it has 64 hexadecimal digits, in quotes")))
}

impl Source {
    /// Resolves the source and checks its ETag and range.
    async fn find(&self, app: &App) -> Result<(EntryInfo, Piece, Original), Failure> {
        // Requesting a chunk counts as a read, so cross-tenant access is audited.
        let wanted = |path: &str| Resolve { path: path.to_owned(), offset: 0, chunks: 1, suffix: None };
        let found = find(app, self.at.clone(), wanted).await?;
        let Some(Standing { entry, path, caller, .. }) =
            found.filter(|found| found.entry.kind == EntryKind::File)
        else {
            let text = format!("{:?} is a directory: files are copied one by one", self.at.0.as_str());
            return Err(Failure::new(ErrorCode::IsDirectory, text));
        };
        if self.if_match.is_some_and(|tag| entry.content_hash != Some(tag)) {
            let text = format!("{:?} has another ETag than the one that was named", self.at.0.as_str());
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        let (origin, original) = Origin::file(caller, path, &entry)?;
        let piece = match self.range {
            None => origin.whole(),
            Some(range) => {
                let (start, end) = range.within(entry.size)?;
                origin.part(start, end)
            }
        };
        Ok((entry, piece, original))
    }
}

/// Copies a file. The content type and user metadata are inherited unless the request overrides them.
pub(super) async fn copy(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let headers = &ask.head.headers;
    if !ask.body.is_end_stream() {
        return Err(Refusal::from(bad("what is copied has no body: send one, or name a source")).closing());
    }
    let given = WrittenAttributes::parse(headers)?;
    let said = [&SOURCE, &SOURCE_RANGE, &SOURCE_MATCH].map(|name| text(headers, name));
    let [from, range, if_match] = said;
    let (from, range, if_match) = (from?.unwrap_or_default(), range?, if_match?);
    let wanted = Wanted::of(app, tree::tree_path(app, caller, raw_path).await?, headers).await?;
    let print = [Some(from), range, if_match].into_iter().fold(wanted.print("COPY"), |print, said| {
        let print = print.with(&[u8::from(said.is_some())]);
        print.with(said.unwrap_or_default().as_bytes())
    });
    let given = Attributes { content_type: given.content_type, user_metadata: given.user_metadata };
    let target = wanted.target(app, given.clone(), attributes_print(print, &given));
    let source = Source {
        at: path_to_resolve(app, caller, from.strip_prefix('/').unwrap_or(from)).await?,
        range: range.map(Span::of_source).transpose()?,
        if_match: if_match.map(tag).transpose()?,
    };
    let shared = Arc::clone(app);
    let work = async move {
        let app = &shared;
        let _place = keep_place(app, &caller).await?;
        let once = || async {
            let (entry, piece, original) = source.find(app).await?;
            let attributes = Attributes {
                content_type: given.content_type.clone().or(entry.content_type),
                user_metadata: match given.user_metadata.is_empty() {
                    true => entry.user_metadata,
                    false => given.user_metadata.clone(),
                },
            };
            let put = PutFile { attributes, ..target.put.clone() };
            make(app, &Target { put, ..target.clone() }, &[piece], &[original]).await
        };
        settle(app, &target, once).await
    };
    Ok(done(apart(app, work).await??, &wanted.path))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Joining {
    /// Path of the new file.
    path: String,
    /// The sources, in order.
    #[schemars(length(min = 1))]
    parts: Vec<JoinedPart>,
    content_type: Option<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JoinedPart {
    path: String,
    /// `bytes=A-B` or `bytes=A-`: the range to use, which must lie entirely within the source.
    range: Option<String>,
    /// The ETag that the source must have.
    if_match: Option<String>,
}

/// Concatenates several files into one.
async fn concat(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let headers = &ask.head.headers;
    let Joining { path, parts, content_type, metadata } = json::read(ask.body).await?;
    if !(1..=COMPOSED_PARTS_MAX).contains(&parts.len()) {
        return Err(bad(format!("a file is made of 1 to {COMPOSED_PARTS_MAX} parts at once")).into());
    }
    let place = tree::open_for(app, caller, TreePath::of_json(&path)?, Intent::Write).await?;
    let wanted = Wanted::of(app, place, headers).await?;
    let attributes = Attributes { content_type, user_metadata: metadata_pairs(&metadata)? };
    let mut print = wanted.print("CONCAT");
    let mut sources = Vec::with_capacity(parts.len());
    for part in &parts {
        let (path, said) = (&part.path, format!("{:?} {:?}", part.range, part.if_match));
        print = print.with(path.as_bytes()).with(said.as_bytes());
        let (path, caller) = tree::open(app, caller, TreePath::of_json(path)?).await?;
        sources.push(Source {
            at: (path, caller, String::new()),
            range: part.range.as_deref().map(Span::of_source).transpose()?,
            if_match: part.if_match.as_deref().map(tag).transpose()?,
        });
    }
    let print = attributes_print(print, &attributes);
    let target = wanted.target(app, attributes, print);
    let shared = Arc::clone(app);
    let work = async move {
        let app = &shared;
        let _place = keep_place(app, &caller).await?;
        let once = || async {
            let (mut pieces, mut originals) = (Vec::new(), Vec::new());
            for source in &sources {
                let (_, piece, original) = source.find(app).await?;
                pieces.push(piece);
                originals.push(original);
            }
            make(app, &target, &pieces, &originals).await
        };
        settle(app, &target, once).await
    };
    Ok(done(apart(app, work).await??, &wanted.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_exact_or_refused() {
        let span = |first, last| Some(Span { first, last });
        for (text, expected) in [
            ("bytes=0-0", span(0, Some(0))),
            ("bytes=5-", span(5, None)),
            (" bytes=5-9 ", span(5, Some(9))),
            ("bytes=9-5", None),
            ("bytes=-5", None),
            ("bytes=+1-5", None),
            ("bytes=0-1,4-5", None),
            ("0-5", None),
            ("", None),
        ] {
            assert_eq!(Span::of_source(text).ok(), expected, "{text:?}");
        }
        let within = |first, last, size| Span { first, last }.within(size).ok();
        assert_eq!(within(0, None, 10), Some((0, 10)));
        assert_eq!(within(9, Some(9), 10), Some((9, 10)));
        for (first, last, size) in [(10, None, 10), (0, Some(10), 10), (0, None, 0), (0, Some(u64::MAX), 10)]
        {
            assert_eq!(within(first, last, size), None, "{first}-{last:?} of {size}");
        }
    }
}
