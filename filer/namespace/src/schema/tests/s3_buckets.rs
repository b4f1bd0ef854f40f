//! Golden bytes of bucket settings, and of the S3 command's envelope and reply.

use hay_metadata::s3::*;

use super::*;
use crate::schema::s3::buckets::*;

pub(super) fn check_spaced<R: Row + PartialEq + std::fmt::Debug>(row: R, expected: &str) {
    check(row, &expected.replace(' ', ""));
}

#[test]
fn golden_bucket_keys() {
    let id = sample_id(EntryId::from_random);
    for (key, expected) in [
        (bucket(tenant(), id), format!("90{T}{M}")),
        (PolicyRow::key(tenant(), id), format!("91{T}{M}00")),
        (PolicyTextRow::key(tenant(), id), format!("91{T}{M}01")),
        (TagsRow::key(tenant(), id), format!("91{T}{M}02")),
        (CorsRow::key(tenant(), id), format!("91{T}{M}03")),
        (public_name("abc"), "92616263".to_owned()),
        (LifecycleRow::key(tenant(), id), format!("93{T}{M}")),
    ] {
        assert_eq!(hex(&key), expected);
    }
    assert_eq!(bucket_in(&LifecycleRow::key(tenant(), id)), Some((tenant(), id)));
}

#[test]
fn golden_bucket_settings() {
    check_spaced(
        TenantRow { has_bucket_settings: true, ..TenantRow::new("a", 5) },
        "05 0161 05 000000 00 00 01",
    );
    check_spaced(PublicNameRow { tenant: tenant() }, &format!("01 10{T}"));
    let directory = EntryRow::directory(sample_id(EntryId::from_random), 5);
    let directory = EntryRow { attributes: vec![Attribute::HasSettings], ..directory };
    check_spaced(directory, &format!("01 10{M} 00 00 00 05 01 09"));
    let grant = |grantee, permission| AclGrant { grantee, permission };
    let settings = BucketSettings {
        name: "b".into(),
        versioning: Versioning::Enabled,
        lock: Some(LockSettings { default: Some((RetentionMode::Compliance, RetentionPeriod::Years(2))) }),
        is_encrypted: true,
        acl: Acl(Some(vec![
            grant(AclGrantee::Owner, AclPermission::FullControl),
            grant(AclGrantee::AllUsers, AclPermission::Read),
            grant(AclGrantee::AuthenticatedUsers, AclPermission::Write),
            grant(AclGrantee::Account { id: "u".into(), principal: Some(7) }, AclPermission::WriteAcp),
        ])),
        block: Some(PublicAccessBlock { ignore_public_acls: true, ..PublicAccessBlock::default() }),
        ownership: Some(Ownership::BucketOwnerEnforced),
        has_policy: true,
        has_cors: true,
        has_anonymous_objects: true,
        ..BucketSettings::default()
    };
    check_spaced(
        settings,
        "01 0162 01 0101010102 01 0104 0004 0100 0201 030175010703 0100010000 0101 010001000001",
    );
}

#[test]
fn golden_bucket_documents() {
    let texts = |text: &str| vec![text.to_owned()];
    let tags = vec![("k".to_owned(), "v".to_owned())];
    check_spaced(PolicyTextRow { text: "{}".into() }, "01 027b7d");
    check_spaced(TagsRow { tags: tags.clone() }, "01 01 016b 0176");
    let cors = CorsRule {
        id: Some("i".into()),
        allowed_origins: texts("o"),
        allowed_methods: texts("m"),
        allowed_headers: texts("h"),
        expose_headers: texts("e"),
        max_age_s: Some(9),
    };
    check_spaced(CorsRow { rules: vec![cors] }, "01 01 010169 01016f 01016d 010168 010165 0109");
    let filter =
        LifecycleFilter { prefix: "p".into(), tags, size_less_than: Some(9), ..LifecycleFilter::default() };
    let rule = LifecycleRule {
        id: "i".into(),
        is_enabled: true,
        filter,
        expiration: Some(Expiration::Date(5)),
        noncurrent: Some(NoncurrentExpiration { days: 2, newer_versions: Some(3) }),
        abort_upload_days: Some(4),
    };
    check_spaced(
        LifecycleRow { rules: vec![rule] },
        "01 01 0169 01 0170 01016b0176 00 0109 00 010105 01020103 0104",
    );
    let user = NamedPrincipal { tenant: "t".into(), member: Member::User("u".into()), id: Some(7) };
    let statement = Statement {
        effect: Effect::Deny,
        principals: Selection { items: vec![Principal::Everyone, Principal::Named(user)], is_negated: false },
        actions: Selection { items: vec![Pattern("*".into())], is_negated: true },
        resources: Selection { items: vec![Pattern("b".into())], is_negated: false },
        conditions: Vec::new(),
    };
    let policy = Policy { bucket: "b".into(), statements: vec![statement] };
    check_spaced(PolicyRow { policy }, "01 0162 01 01 02 00 01 0174 010175 0107 00 01012a01 01016200 00");
}

#[test]
fn golden_bucket_commands() {
    let encoded = |op| {
        let values = vec![(ConditionKey::SourceIp, "a".to_owned())];
        let context = RequestContext { values, expected_owner: Some("o".into()) };
        hex(&postcard::to_vec(&Action::S3(Box::new(BucketRequest { bucket: "b".into(), context, op })))
            .unwrap())
    };
    let create = CreateBucket { has_lock: true, ..CreateBucket::plain(sample_id(EntryId::from_random)) };
    let mut cases = vec![
        (S3Write::CreateBucket(create), format!("0010{M}00000001")),
        (S3Write::DeleteBucket, "01".to_owned()),
    ];
    let settings = [
        Setting::Versioning(Versioning::Off),
        Setting::Tags(Tags::new()),
        Setting::Acl(Acl::default()),
        Setting::Policy(None),
        Setting::PublicAccessBlock(None),
        Setting::Ownership(None),
        Setting::Cors(Vec::new()),
        Setting::Lifecycle(Vec::new()),
        Setting::Lock(None),
        Setting::Encryption(false),
    ];
    cases.extend(
        settings
            .into_iter()
            .enumerate()
            .map(|(n, setting)| (S3Write::SetBucket(setting), format!("02{n:02x}00"))),
    );
    for (op, expected) in cases {
        assert_eq!(encoded(op), format!("0f01620100016101016f{expected}"));
    }
    let written = Written {
        version: Some(VersionId::Id(7)),
        is_delete_marker: true,
        modified_ms: 5,
        is_encrypted: false,
    };
    check_spaced(Answer::S3(written), "01 0f 010107 01 05 00");
}

#[test]
fn golden_rows_and_commands_of_version_11() {
    let id = sample_id(EntryId::from_random);
    assert_eq!(hex(&store_settings()), "9f");
    assert_eq!(hex(&SpellingRow::key(tenant(), id)), format!("91{T}{M}04"));
    let settings = StoreSettings { native_denials: NativeDenials::Undecided, retention_days_max: Some(9) };
    check_spaced(settings, "01 02 0109");
    let filters = vec![FilterSpelling { has_needless_and: true, has_empty_prefix: false }];
    let spelling = LifecycleSpelling { varies_by_class: true, filters };
    check_spaced(SpellingRow { spelling: spelling.clone() }, "01 01 01 0100");

    let upload = UploadRef { key: "k".into(), id: sample_id(hay_common::ids::UploadId::from_random) };
    let manifest = sample_id(ManifestId::from_random);
    let add = AddReferences { manifest, first_number: 1, first_offset: 2, chunks: Vec::new() };
    let (object, hash) = (ObjectRef { key: "o".into(), version: None }, ContentHash([0xcd; 32]));
    let source = PartSource { bucket: "b".into(), object, owner: None, hash, modified_ms: 5 };
    let change = ChangeStoreSettings { native_denials: Some(true), retention_days_max: Some(9) };
    for (op, expected) in [
        (S3Write::SetStore(change), "0d 0101 0109".to_owned()),
        (S3Write::SetBucket(Setting::SpelledLifecycle(Vec::new(), spelling)), "02 0a 00 01010100".to_owned()),
        (
            S3Write::Multipart(MultipartWrite::AddRechunked(upload.clone(), add)),
            format!("08 04 016b10{M} 10{M} 01 02 00"),
        ),
        (
            S3Write::Multipart(MultipartWrite::InheritShare(upload, source)),
            format!("08 06 016b10{M} 0162 016f00 00 {} 05", "cd".repeat(32)),
        ),
    ] {
        assert_eq!(hex(&postcard::to_vec(&op).unwrap()), expected.replace(' ', ""));
    }
    assert_eq!(postcard::to_vec(&StoredHeader::StorageClass).unwrap(), [5]);
}
