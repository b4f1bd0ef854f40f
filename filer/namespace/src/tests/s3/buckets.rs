//! Tests of bucket commands: retries, the rows that settings leave, public names, and the cost of a lookup.

use std::cell::RefCell;

use hay_metadata::undo::Address;

use super::*;
use crate::access::buckets::{DENIALS_BIND_SINCE, settings_at};
use crate::command::Condition;
use crate::rows::{Order, Rows, RowsError, Visit};
use crate::schema::keys::Family;
use crate::tests::tenants::{delete_tenant, tenant_id, token};

fn public_read() -> S3Write {
    let grant = AclGrant { grantee: AclGrantee::AllUsers, permission: AclPermission::Read };
    S3Write::SetBucket(Setting::Acl(Acl(Some(vec![grant]))))
}

fn empty_policy() -> Setting {
    let policy = Policy { bucket: BUCKET.into(), statements: Vec::new() };
    Setting::Policy(Some(PolicyDocument { text: "{}".into(), policy }))
}

impl S3World {
    /// Tenants `a` and `b`, with keys 1 and 2. Each has its own `BUCKET`.
    fn with_two_buckets() -> Self {
        let mut s3 = Self { world: World::with_two_tenants() };
        s3.world.op(Op::ActivateVersion { version: STATE_VERSION });
        for key in [1, 2] {
            s3.create_bucket(token(key), BUCKET).unwrap();
        }
        s3
    }

    /// The number of rows in the families of bucket settings.
    fn setting_rows(&self) -> usize {
        self.world.rows.range(keys::all(Family::Bucket).start..keys::all(Family::BucketLifecycle).end).count()
    }

    fn anonymous_head(&self) -> Result<(), S3Code> {
        self.read_as(ANONYMOUS, BUCKET, S3Read::HeadBucket)
    }
}

#[test]
fn commands_are_refused_before_their_version() {
    let mut s3 = S3World { world: World::new() };
    s3.world.op(Op::ActivateVersion { version: crate::s3::SINCE - 1 });
    let rows_before = dump(&s3.world.rows);
    assert_eq!(s3.create_bucket(TOKEN, BUCKET), Err(S3Code::SlowDown));
    assert_eq!(dump(&s3.world.rows), rows_before);
}

#[test]
fn retried_delete_spares_a_new_bucket() {
    let mut s3 = S3World::new();
    let delete = s3.command(TOKEN, BUCKET, S3Write::DeleteBucket);
    s3.send(&delete).unwrap();
    assert_eq!(s3.send(&delete), Ok(Written::default()));
    s3.create_bucket(TOKEN, BUCKET).unwrap();
    assert_eq!(s3.send(&delete), Ok(Written::default()));
    assert_eq!(s3.read(S3Read::HeadBucket), Ok(()));
}

#[test]
fn copy_of_a_refused_anonymous_write_is_collected() {
    let mut s3 = S3World::new();
    let command = s3.command(ANONYMOUS, BUCKET, put_object(s3.new_object("key"), with_copy(1, 100)));
    assert_eq!(s3.send(&command), Err(S3Code::AccessDenied));
    assert_eq!(s3.world.counters().delete_queue, 1);
    // The copy is queued, so the command must not succeed even once it would be allowed.
    let grant = AclGrant { grantee: AclGrantee::AllUsers, permission: AclPermission::Write };
    s3.set(Setting::Acl(Acl(Some(vec![grant])))).unwrap();
    assert_eq!(s3.send(&command), Err(S3Code::AccessDenied));
    s3.write_as(ANONYMOUS, BUCKET, put_object(s3.new_object("key"), with_copy(1, 101))).unwrap();
    assert_eq!(s3.world.act_as(ANONYMOUS, delete("bucket/key", false)), Err(ErrorCode::Unauthenticated));
}

#[test]
fn settings_leave_no_rows_behind() {
    let set = [
        empty_policy(),
        Setting::Tags(vec![("k".into(), "v".into())]),
        Setting::Cors(vec![CorsRule::default()]),
        Setting::Lifecycle(vec![LifecycleRule::default()]),
    ];
    let unset =
        [Setting::Policy(None), Setting::Tags(vec![]), Setting::Cors(vec![]), Setting::Lifecycle(vec![])];
    let removals: [&dyn Fn(&mut S3World); 3] = [
        &|s3| unset.iter().for_each(|setting| assert!(s3.set(setting.clone()).is_ok())),
        &|s3| assert!(s3.write(S3Write::DeleteBucket).is_ok()),
        &|s3| assert!(s3.world.act(delete("bucket/", true)).is_ok()),
    ];
    for remove in removals {
        let mut s3 = S3World::new();
        set.iter().for_each(|setting| assert!(s3.set(setting.clone()).is_ok()));
        assert_eq!(s3.setting_rows(), 7);
        remove(&mut s3);
        assert_eq!(s3.setting_rows(), 0);
    }
}

#[test]
fn oversized_setting_is_refused() {
    let mut s3 = S3World::new();
    let tags = vec![("k".to_owned(), "v".repeat(BUCKET_DOCUMENT_BYTES_MAX))];
    assert_eq!(s3.set(Setting::Tags(tags)), Err(S3Code::MaxMessageLengthExceeded));
    let grant = AclGrant { grantee: AclGrantee::Owner, permission: AclPermission::Read };
    assert_eq!(
        s3.set(Setting::Acl(Acl(Some(vec![grant; ACL_GRANTS_MAX + 1])))),
        Err(S3Code::MalformedACLError)
    );
    assert_eq!(s3.setting_rows(), 0);
}

#[test]
fn deleted_tenant_frees_its_public_name_at_once() {
    let mut s3 = S3World::with_two_buckets();
    s3.write_as(token(1), BUCKET, public_read()).unwrap();
    assert_eq!(s3.write_as(token(2), BUCKET, public_read()), Err(S3Code::BucketAlreadyExists));
    s3.world.act(delete_tenant(tenant_id(1))).unwrap();
    assert_eq!(s3.anonymous_head(), Err(S3Code::AccessDenied));
    s3.write_as(token(2), BUCKET, public_read()).unwrap();
    for _ in 0..20 {
        s3.world.op(Op::ClearTenants);
    }
    assert!(!s3.world.rows.contains_key(&keys::deleted_tenant(tenant_id(1))));
    assert_eq!((s3.anonymous_head(), s3.setting_rows()), (Ok(()), 2), "the second tenant keeps its claim");
}

#[test]
fn tenant_with_object_lock_cannot_be_deleted() {
    let mut s3 = S3World::with_two_buckets();
    let mut set = |setting| s3.write_as(token(1), BUCKET, S3Write::SetBucket(setting)).map(drop);
    let lock = Setting::Lock(Some(LockSettings::default()));
    assert_eq!(set(lock.clone()), Err(S3Code::InvalidBucketState));
    assert_eq!(set(Setting::Versioning(Versioning::Enabled)), Ok(()));
    assert_eq!(set(lock), Ok(()));
    assert_eq!(set(Setting::Lock(None)), Err(S3Code::InvalidBucketState));
    assert_eq!(set(Setting::Versioning(Versioning::Suspended)), Err(S3Code::InvalidBucketState));
    assert_eq!(
        set(Setting::Versioning(Versioning::Off)),
        Err(S3Code::IllegalVersioningConfigurationException)
    );
    assert_eq!(s3.world.act(delete_tenant(tenant_id(1))), Err(ErrorCode::PreconditionFailed));
    s3.write_as(token(1), BUCKET, S3Write::DeleteBucket).unwrap();
    s3.world.act(delete_tenant(tenant_id(1))).unwrap();
}

#[test]
fn bucket_is_usable_while_its_rename_is_pending() {
    let mut s3 = S3World::new();
    for key in ["a", "b", "c"] {
        s3.put(key, NewContent::Empty).unwrap();
    }
    let rename = |from: &str, to: &str| {
        let (from, to, condition) = (from.to_owned(), to.to_owned(), Condition::default());
        Action::Rename(Rename {
            from,
            to,
            replace: false,
            condition,
            directory_seed: 1,
            batch_size: 1,
            idempotency: None,
        })
    };
    s3.world.act(rename("bucket/", "moved/")).unwrap();
    assert_eq!(s3.read::<()>(S3Read::HeadBucket), Err(S3Code::NoSuchBucket));
    s3.write_as(TOKEN, "moved", public_read()).unwrap();
    assert_eq!(s3.read_as(ANONYMOUS, "moved", S3Read::HeadBucket), Ok(()));
    s3.world.op(Op::MoveEntries { tenant: tenant(), entries: 100 });
    assert_eq!(s3.read_as(ANONYMOUS, "moved", S3Read::HeadBucket), Ok(()));
    assert_eq!(s3.world.act(rename("moved/", "other/")), Err(ErrorCode::PreconditionFailed));
}

/// Notes the keys that are looked up, except those of tokens and tenants, which every request reads.
struct Lookups<'r>(&'r MemoryRows, RefCell<Vec<keys::Key>>);

impl Rows for Lookups<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if ![Family::Token as u8, Family::Tenant as u8].contains(&key[0]) {
            self.1.borrow_mut().push(key.to_vec());
        }
        Rows::get(self.0, key)
    }

    fn walk(&self, _: &std::ops::Range<keys::Key>, _: Order, _: &mut Visit<'_>) -> Result<(), RowsError> {
        panic!("opening a bucket must not scan")
    }
}

#[test]
fn requests_read_only_the_settings_that_they_need() {
    use crate::schema::s3::buckets::{Document, PolicyRow, PolicyTextRow};
    let mut s3 = S3World::with_two_buckets();
    s3.write_as(token(1), BUCKET, S3Write::SetBucket(empty_policy())).unwrap();
    s3.create_bucket(token(1), "plain").unwrap();
    let rows = Lookups(&s3.world.rows, RefCell::default());
    let head = |name| {
        crate::s3::query(&rows, &token(1), &request(name, S3Read::HeadBucket), &()).unwrap();
        rows.1.take()
    };
    assert_eq!(head("plain"), [keys::entry(tenant_id(1), b"plain/")]);
    let id = EntryRow::decode(&s3.world.rows[&keys::entry(tenant_id(1), b"bucket/")]).unwrap().id;
    let read = head(BUCKET);
    assert!(
        read.contains(&PolicyRow::key(tenant_id(1), id))
            && !read.contains(&PolicyTextRow::key(tenant_id(1), id))
    );
    assert_eq!(settings_at(&rows, tenant_id(2), Address::parse("bucket/key").original).unwrap(), None);
    assert!(rows.1.take().is_empty(), "a tenant without settings pays nothing");
    assert!(
        settings_at(&rows, tenant_id(1), Address::parse("bucket/a/b").original).unwrap().unwrap().has_policy
    );
}

#[test]
fn denials_bind_the_native_api_of_an_upgraded_store_whatever_the_operator_had_decided() {
    fn only<T>(item: T) -> Selection<T> {
        Selection { items: vec![item], is_negated: false }
    }
    let mut s3 = S3World { world: World::new() };
    s3.world.op(Op::ActivateVersion { version: crate::s3::AGREEMENT_SINCE - 1 });
    s3.create_bucket(TOKEN, BUCKET).unwrap();
    s3.world.op(Op::ActivateVersion { version: DENIALS_BIND_SINCE - 1 });

    let deny = Statement {
        effect: Effect::Deny,
        principals: only(Principal::Everyone),
        actions: only(Pattern("*".into())),
        resources: only(Pattern(format!("{BUCKET}/*"))),
        conditions: Vec::new(),
    };
    let policy = Policy { bucket: BUCKET.into(), statements: vec![deny] };
    s3.set(Setting::Policy(Some(PolicyDocument { text: "{}".into(), policy }))).unwrap();
    let may_write = |s3: &mut S3World| s3.world.put(&format!("{BUCKET}/f"), NewContent::Empty).is_ok();
    assert!(may_write(&mut s3));
    for binds in [true, false] {
        let change = ChangeStoreSettings { native_denials: Some(binds), retention_days_max: None };
        s3.write(S3Write::SetStore(change)).unwrap();
        assert_eq!(may_write(&mut s3), !binds);
    }
    s3.world.op(Op::ActivateVersion { version: DENIALS_BIND_SINCE });
    assert!(!may_write(&mut s3));
}
