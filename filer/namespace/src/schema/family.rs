//! The families of metadata rows, which are the whole persistent schema.

/// The kind of a row, stored as the first byte of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Family {
    // ---- the database itself ----
    /// → the format version of the database.
    Format = 0x01,
    /// → the consensus layer's state as of the last write. Opaque.
    Applied = 0x02,
    /// → log time in ms, and the state-machine version.
    LogTime = 0x03,
    /// → exact totals over all tenants.
    Counters = 0x04,
    /// → garbage collection counters.
    GcCounters = 0x05,
    /// {backup} → its start and expiry times.
    Backup = 0x06,
    /// → the backup from which the metadata was restored, if any.
    Restored = 0x07,
    /// → totals of the staged contents, and the next staging number.
    Staging = 0x08,
    /// → the start of the unprocessed part of the delete queue.
    QueueStart = 0x09,
    /// → the cursor of the scan that adds location hints: see [`super::hints`].
    HintScan = 0x0a,
    /// {family}{partition, if any} → where a job continues: see [`super::jobs`].
    JobCursor = 0x0b,

    // ---- tenants and principals ----
    /// {tenant} → its name.
    Tenant = 0x10,
    /// {name} → tenant id.
    TenantName = 0x11,
    /// {SHA-256 of a bearer token} → the token's principal.
    Token = 0x12,
    /// {tenant} → logical bytes, files, directories.
    Usage = 0x13,
    /// {tenant}{key name} → the key's token, principal and access.
    TenantKey = 0x14,
    /// {tenant} → name and deletion time of a tenant whose data is being removed.
    DeletedTenant = 0x15,
    /// {tenant} → its pending directory renames.
    PendingRenames = 0x16,
    /// {tenant} → the numbers of its newest and last expired changes.
    Feed = 0x17,
    /// {tenant}{principal} → a user or group: see [`super::principals`].
    Principal = 0x18,
    /// {tenant}{is a group}{name} → the principal.
    PrincipalName = 0x19,
    /// {access key id} → a secret of a key: see [`super::tenants`].
    AccessKey = 0x1a,
    /// {name} → a shared namespace: see [`super::shared_namespaces`].
    SharedNamespace = 0x1b,
    /// {shared namespace}{tenant} → a member or invitee.
    NamespaceMember = 0x1c,
    /// {tenant}{has joined}{shared namespace} → empty.
    Membership = 0x1d,
    /// {tenant}{user}{identity hash} → an OpenID Connect identity: see [`super::principals`].
    Identity = 0x1e,
    /// → the charging mode and the progress of its rounds: see [`super::charging`].
    Charging = 0x1f,

    // ---- paths, contents, references ----
    /// {tenant}{path} → entry. Directory paths end in a slash; the root's is empty. All ancestors exist.
    Entry = 0x20,
    /// {tenant}{hash} → reference count, size and the copy that the tenant uses.
    ContentRef = 0x21,
    /// {hash}{copy} → copy.
    Copy = 0x22,
    /// {copy}{tenant} → empty: the tenant's `ContentRef` row points to the copy.
    Holder = 0x23,
    /// {tenant}{manifest} → state, reference count, root hash, chunk count, size.
    Manifest = 0x24,
    /// {tenant}{manifest}{first chunk number} → start offset and at most 64 chunks.
    Refs = 0x25,
    /// {expiry ms}{tenant}{manifest} → empty: unpublished manifests, ordered by expiry.
    ManifestExpiry = 0x26,
    /// {log ms}{tenant}{manifest} → empty: manifests whose references are being dropped.
    DrainQueue = 0x27,
    /// {log ms}{hash}{copy} → empty: copies that have been unreferenced since that time.
    DeleteQueue = 0x28,
    /// {volume}{hash}{copy} → copies marked for deletion. They can gain no references.
    Marked = 0x29,
    /// {tenant}{number} → a change-feed record.
    Change = 0x2a,
    /// {ms}{tenant} → empty: tenants, ordered by the time of their oldest retained change.
    ChangeExpiry = 0x2b,
    /// {log ms}{volume}{hash}{copy} → copies marked for deletion that a backup may reference.
    Pinned = 0x2c,
    /// {number} → a staged copy with its data.
    Staged = 0x2d,
    /// {hash}{copy} → empty: copies that may duplicate another.
    MergeQueue = 0x2e,

    // ---- at-most-once commands ----
    /// {session} → expiry, highest sequence.
    Session = 0x30,
    /// {expiry ms}{session} → empty.
    SessionExpiry = 0x31,
    /// {session}{sequence} → the stored reply.
    Answer = 0x32,
    /// {principal}{Idempotency-Key} → fingerprint, expiry and the stored reply.
    Idempotency = 0x33,
    /// {expiry ms}{principal}{Idempotency-Key} → empty.
    IdempotencyExpiry = 0x34,

    // ---- the audit log ----
    /// {tenant}{stream} → a chain's head and its last expired record.
    AuditChain = 0x40,
    /// {tenant}{stream}{number} → a record.
    AuditRecord = 0x41,
    /// {ms}{tenant}{stream} → empty: chains, ordered by the time of their oldest retained record.
    AuditExpiry = 0x42,
    /// {tenant} → the directories in which its own reads and deletes are recorded.
    AuditedDirectories = 0x43,
    /// {tenant}{principal} → the name of a deleted user or revoked key: see [`super::former_names`].
    FormerName = 0x44,
    /// {tenant}{number} → such a principal, in the order of their removal.
    FormerNameOrder = 0x45,
    /// {ms}{tenant}{number} → empty: former names, ordered by the time of their removal.
    FormerNameExpiry = 0x46,

    // ---- permissions: see [`super::grants`] ----
    /// {tenant}{object}{relation}{subject} → a relationship tuple.
    Grant = 0x50,
    /// {tenant of the subject}{tenant of the object}{subject}{relation}{object} → the expiry.
    GrantIndex = 0x51,
    /// {log ms}{prefix of a `Grant` key} → empty: tuples to remove at that time.
    GrantExpiry = 0x52,

    // ---- shares: see [`super::shares`] ----
    /// {tenant}{share} → what others may import, and on which conditions.
    Share = 0x60,
    /// {SHA-256 of a reference} → its share.
    ShareReference = 0x61,
    /// {share} → empty: the share is revoked, and files imported from it are unreadable.
    RevokedShare = 0x62,
    /// {tenant}{import} → the progress of a multi-commit import.
    Import = 0x63,

    // ---- daily usage and imported contents: see [`super::charging`] ----
    /// {start of day}{tenant} → the tenant's usage on that day.
    UsageDay = 0x74,
    /// {tenant}{side}{hash}{other tenant} → a content that one of the two imported from the other.
    SharedContent = 0x75,

    // ---- encrypted contents: see [`super::encryption`] ----
    /// {secret} → its owner, and the secret wrapped by a master key.
    DomainKey = 0x70,
    /// {needle key}{copy} → the content hash, which an encrypted needle's key does not reveal.
    EncryptedNeedle = 0x71,
    /// {tenant} → its secret and encryption policies. The all-zero id holds the cluster's secret.
    Encryption = 0x72,
    /// {tenant}{hash} → the keys that decrypt a content which another tenant encrypted.
    ImportedKey = 0x73,
    /// {secret}{tenant}{hash} → empty: the tenant depends on another's secret for this content.
    SecretDependency = 0x76,
    /// {tenant}{kind}{directory path, hash or manifest} → what waits to be encrypted: see [`super::conversion`].
    PendingEncryption = 0x77,
    /// {hash}{copy} → empty: a copy that an encrypted one has replaced.
    WeakCopy = 0x78,
    /// {site} → deleted weak copies that wait for a compaction.
    Residue = 0x79,

    // ---- resumable uploads: see [`super::uploads`] ----
    /// {tenant}{principal}{upload} → an upload in progress. Its chunks are stored under `Refs`.
    Upload = 0x80,
    /// {expiry ms}{tenant}{principal}{upload} → empty.
    UploadExpiry = 0x81,
    /// {tenant}{principal}{upload} → the result of a completed upload.
    UploadDone = 0x82,

    // ---- refused uploads: see [`super::refused`] ----
    /// {tenant} → the bytes of its recently refused uploads.
    Refused = 0x84,

    // ---- quotas on distinct bytes: see [`super::uploads`] ----
    /// {tenant}{unpublished manifest or multipart upload} → its bytes that added no content.
    Duplicates = 0x86,

    // ---- chunking policies: see [`super::chunking`] ----
    /// {tenant} → the chunking policies of its tree.
    Chunking = 0x85,

    // ---- large files: see [`super::leaves`] ----
    /// {tenant}{manifest} → the progress of converting the manifest to shared leaves.
    LeafDedup = 0x83,

    // ---- the S3 API: see [`super::s3`] ----
    /// {tenant}{directory id} → the settings of a bucket that most requests need.
    Bucket = 0x90,
    /// {tenant}{directory id}{kind} → a bucket's policy, tags or CORS rules.
    BucketDocument = 0x91,
    /// {name} → the bucket that unsigned requests reach under this name.
    PublicName = 0x92,
    /// {tenant}{directory id} → a bucket's lifecycle rules.
    BucketLifecycle = 0x93,
    /// {tenant}{path}{NUL}{descending number} → a noncurrent version or a delete marker.
    History = 0x94,
    /// {tenant}{path} → the number of the history row that holds the version `null`.
    NullVersion = 0x95,
    /// {tenant}{directory id}{key}{NUL}{upload} → an open multipart upload.
    Multipart = 0x96,
    /// {tenant}{upload}{number} → a part.
    MultipartPart = 0x97,
    /// {log ms}{prefix of upload, result or part keys} → empty: rows to remove at that time.
    MultipartExpiry = 0x98,
    /// {tenant}{directory id}{key}{NUL}{upload} → the result of a completed multipart upload.
    MultipartResult = 0x99,
    /// {tenant} → the number of its open multipart uploads.
    MultipartCount = 0x9a,
    /// {tenant}{manifest} → the parts of the objects that use the manifest.
    PartList = 0x9b,
    /// → the operator's settings for all buckets. Absent in a new store.
    StoreSettings = 0x9f,

    // ---- known losses: see [`super::losses`] ----
    /// {volume} → what the volume has lost, or may have.
    VolumeLoss = 0xa0,
    /// {volume} → empty: a wholly abandoned volume, which accepts no new copies.
    VolumeFence = 0xa1,

    // ---- the off-site copy: see [`super::offsite`] ----
    /// → the state of the shipper.
    Shipper = 0xa8,
    /// {epoch}{hash}{copy} → empty: copies to upload.
    ShipQueue = 0xa9,
    /// → the bucket from which the metadata was restored.
    OffsiteSource = 0xaa,
    /// {object}{offset} → a restored copy to store in a volume.
    FetchQueue = 0xab,
    /// → whether the cluster key is known to be saved outside the store.
    SavedKey = 0xac,
    /// → the replica count of new volumes, for the masters of a restored store.
    ReplicaCount = 0xad,

    // ---- the trash and snapshots: see [`super::saved`] ----
    /// {tenant} → the last set id, and the snapshots that are being created.
    SavedState = 0xb0,
    /// {tenant}{list}{descending id} → a trash item or snapshot.
    SavedSet = 0xb1,
    /// {tenant}{list}{snapshot name or directory id} → its set.
    SavedName = 0xb2,
    /// {tenant}{set}{original path} → entry.
    SavedEntry = 0xb3,
    /// {due ms}{tenant}{set} → background work on a set.
    SavedTask = 0xb4,
    /// {tenant}{bucket name} → the last set that existed when the bucket was deleted with its policy.
    DeletedPolicy = 0xb5,

    /// {tenant}{directory id} → its last rename in the change feed.
    LastRename = 0xb6,
    /// {tenant}{kind}{directory id or number} → where a directory was renamed to: see [`super::moves`].
    DirectoryMove = 0xb7,
    /// {tenant}{kind}{old path's hash and number, or number} → a directory's rename: see [`super::former_paths`].
    FormerPath = 0xe4,

    // ---- webhooks: see [`super::events`] ----
    /// {name} → a URL that can receive events.
    WebhookTarget = 0xb8,
    /// {tenant} → its event rules.
    EventRules = 0xb9,
    /// {target}{0}{tenant} → how far the tenant's feed has been delivered, while changes wait.
    WebhookCursor = 0xba,
    /// {partition} → the event rules for all tenants.
    RulesForAll = 0xd8,
    /// {target}{0}{tenant} → empty: the tenant has rules of its own for the target.
    WebhookUser = 0xd9,
    /// {target} → the number of changes that it has missed.
    WebhookLosses = 0xda,

    // ---- names that are used only once: see [`super::tenants`] ----
    /// {token hash} → empty: an earlier secret of an imported key.
    ReplacedSecret = 0xbd,
    /// {access key id} → the text of an imported id.
    ImportedAccessKey = 0xbe,
    /// {name} → a bucket that was created by configuration.
    InitialBucket = 0xbf,

    // ---- public links: see [`super::public_links`] ----
    /// {tenant}{link} → a link to the tenant's files, or one that it has created.
    PublicLink = 0xc0,
    /// {expiry ms}{tenant}{link} → empty.
    PublicLinkExpiry = 0xc1,
    /// {tenant} → who may create links to its files, and for how long.
    LinkPolicy = 0xc2,
    /// {tenant}{path}{NUL}{link} → whether the file of a download link is still at its path.
    LinkedFile = 0xc3,

    // ---- open files: see [`super::leases`] ----
    /// {tenant}{kind}{file or handle}{principal}{holder} → a lease.
    Lease = 0xc4,
    /// {removal ms}{key of the lease} → empty.
    LeaseRemoval = 0xc5,
    /// {tenant}{principal} → the totals of a restricted principal's leases.
    Holdings = 0xc6,

    // ---- sign-ins: see [`super::credentials`] ----
    /// {tenant}{user} → the times of the user's newest token.
    LastSignIn = 0xc8,
    /// {tenant}{user}{credential} → the groups of an external token.
    Credential = 0xc9,

    // ---- policies of keys: see [`super::key_policies`] ----
    /// {the key's first access key id}{kind} → its policy, or the policy's text.
    KeyPolicy = 0xca,

    // ---- what the documents of `hay apply` list: see [`super::declarations`] ----
    /// {tenant}{item} → the documents that list it, and whether one has disabled it.
    Declaration = 0xcb,

    // ---- quotas of directories: see [`super::directory_quotas`] ----
    /// {tenant}{top-level directory id}{path below it} → the limit and the counter.
    DirectoryQuota = 0xcc,
    /// {tenant}{top-level directory id}{path below it} → empty: the existing data is still being counted.
    QuotaScan = 0xcd,

    // ---- the targets of mirrors: see [`super::mirror_fences`] ----
    /// {tenant} → the fenced directories of its tree.
    MirrorFences = 0xce,

    // ---- what invoices need besides the meters: see [`super::invoices`] ----
    /// {start of day}{tenant} → the tenant's traffic on that day, and its bytes in each tier.
    DayCounts = 0xd4,
    /// {start of day}{gateway} → the last report of traffic that the gateway made on that day.
    TrafficSequence = 0xd5,
    /// → the times at which the charging modes came into force.
    ChargingHistory = 0xd6,
    /// {tenant} → the name of a deleted tenant, of which only usage records remain.
    RemovedTenant = 0xd7,

    // ---- provisioners: see [`super::provisioning`] ----
    /// {tenant} → that it is a provisioner, or the provisioner that it belongs to.
    Provisioning = 0xdc,
    /// {provisioner}{tenant name} → one of its tenants.
    ProvisionedName = 0xdd,
    /// {provisioner}{tenant} → empty: one of its tenants, which may have been deleted.
    ProvisionedTenant = 0xde,

    // ---- quota that uploads borrow: see [`super::loans`] ----
    /// {tenant}{upload} → the path of the file that the upload will replace.
    Loan = 0xe0,
}
