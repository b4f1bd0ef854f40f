//! Buckets for callers that cannot sign S3 requests, such as the console. Settings pass through S3's parsers
//! and the filer's S3 commands, so both APIs validate, authorise and audit them alike.

use hay_api as api;
use hay_cluster_client::filer::s3::{
    BucketRequest, BucketSetting, ConditionKey, Displaced, EntryTraits, RequestContext, S3Code, S3Read,
    S3Write, SettingKind, TraitsQuery,
};
use hay_cluster_client::filer::{Connection, Whoami};
use hay_common::error::Failure;
use hay_s3::documents::{parse_setting, unset, write_setting};
use http::HeaderMap;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::limits::CONCAT_JSON_BYTES_MAX;
use crate::message::reply::HttpError;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;

const SETTINGS: [(&str, SettingKind); 6] = [
    ("versioning", SettingKind::Versioning),
    ("policy", SettingKind::Policy),
    ("lifecycle", SettingKind::Lifecycle),
    ("object-lock", SettingKind::Lock),
    ("notification", SettingKind::Notifications),
    ("cors", SettingKind::Cors),
];

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_TRAITS, traits(call, body)).json_up_to(CONCAT_JSON_BYTES_MAX),
        serve!(GET_BUCKET_SETTING, get(call, identity)),
        serve!(SET_BUCKET_SETTING, set(call, identity, body)),
        serve!(DELETE_BUCKET_SETTING, delete(call, identity)),
    ]
}

/// The bucket and setting that the URL names. An administrator names another tenant's bucket as `TENANT:BUCKET`.
fn addressed(call: Call<'_>, identity: &Whoami) -> Result<BucketRequest<SettingKind>, Failure> {
    let Call { app, caller, name, params: (_, setting), .. } = call;
    let own_tenant = identity.tenant_name.as_str();
    let Some((_, op)) = SETTINGS.into_iter().find(|(name, _)| *name == setting) else {
        let names = SETTINGS.map(|(name, _)| name).join(", ");
        return Err(invalid_argument(format!("{setting:?} is not a bucket setting; use one of {names}")));
    };
    let mut context = RequestContext::default();
    if let Some(Connection { peer, is_tls }) = caller.connection() {
        context.values = vec![
            (ConditionKey::SecureTransport, is_tls.to_string()),
            (ConditionKey::SourceIp, peer.to_string()),
        ];
    }
    // A gateway without an S3 port does not know whether the others serve unsigned requests.
    if app.config.s3.port.is_some() && !app.config.s3.allow_anonymous {
        context.values.push((RequestContext::signed_only(), String::new()));
    }
    let (tenant, bucket) = name.rsplit_once(':').unwrap_or((own_tenant, name));
    if tenant != own_tenant {
        context.values.push((RequestContext::administered(), String::new()));
        context.expected_owner = Some(tenant.to_owned());
    }
    Ok(BucketRequest { bucket: bucket.to_owned(), context, op })
}

/// Removes S3's code and error fields from a message.
fn native(failure: Failure) -> Failure {
    Failure::new(failure.code, S3Code::of(&failure).1)
}

async fn get(call: Call<'_>, identity: Whoami) -> Result<api::BucketSetting, HttpError> {
    let BucketRequest { bucket, context, op: kind } = addressed(call, &identity)?;
    let query = BucketRequest { bucket, context, op: S3Read::Setting(kind) };
    let found = call.app.deps.filer.s3_query(token(&call.caller).token, query).await.map_err(native)?;
    let BucketSetting { owner, setting } = BucketSetting::try_from(found).map_err(Failure::from)?;
    let document = (setting != unset(kind)).then(|| write_setting(&setting, &owner)).transpose()?;
    Ok(api::BucketSetting { document })
}

async fn set(call: Call<'_>, identity: Whoami, body: api::SetBucketSettingRequest) -> Result<(), HttpError> {
    let BucketRequest { bucket, context, op: kind } = addressed(call, &identity)?;
    let api::SetBucketSettingRequest { document } = body;
    let setting = parse_setting(kind, &bucket, &HeaderMap::new(), document.as_bytes()).map_err(native)?;
    let command = BucketRequest { bucket, context, op: S3Write::SetBucket(setting) };
    call.app.deps.filer.s3_commit(token(&call.caller).token, command).await.map_err(native)?;
    Ok(())
}

async fn delete(call: Call<'_>, identity: Whoami) -> Result<(), HttpError> {
    let BucketRequest { bucket, context, op: kind } = addressed(call, &identity)?;
    let command = BucketRequest { bucket, context, op: S3Write::SetBucket(unset(kind)) };
    call.app.deps.filer.s3_commit(token(&call.caller).token, command).await.map_err(native)?;
    Ok(())
}

async fn traits(call: Call<'_>, body: api::TraitsRequest) -> Result<api::TraitsList, HttpError> {
    let Call { app, caller, .. } = call;
    let api::TraitsRequest { path, below } = body;
    let (path, caller) = tree::open(app, caller, TreePath::parse_unencoded(&path)?).await?;
    let query = TraitsQuery { path: path.into_string(), below };
    let found = app.deps.filer.call(token(&caller), query).await?;
    let to_json = |traits: EntryTraits| api::Traits {
        bucket: traits.is_bucket,
        shared: traits.is_shared,
        versioning: super::bucket_list::versioning_json(traits.versioning),
        may_read_versions: traits.may_read_versions,
        may_read_settings: traits.may_read_settings,
        displaces: match traits.displaces {
            Displaced::Nothing => api::Displaced::Nothing,
            Displaced::File => api::Displaced::File,
            Displaced::OlderVersion => api::Displaced::OlderVersion,
            Displaced::AnyNullVersion => api::Displaced::AnyNullVersion,
        },
        trash_replaced_s: traits.trash_replaced_ms.unwrap_or_default() / 1000,
        trash_deleted_s: traits.trash_deleted_ms.unwrap_or_default() / 1000,
    };
    Ok(api::TraitsList { traits: found.into_iter().map(to_json).collect() })
}
