"""What is measured: the systems, and the rows of the table."""

from dataclasses import dataclass, replace
from typing import Literal

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

# A p99 needs this many samples, of which ten are slower. With fewer, the tables give the maximum.
P99_SAMPLES_MIN = 1_000

Metric = Literal["throughput", "cpu", "p99", "coding", "time"]
# What a row of the distance table transfers: an edit of one large file, or a new tree by one of two commands.
# In the table of edits, it is a kind of file.
Change = Literal[
    "overwrite",
    "insert",
    "append",
    "unrelated",
    "tree",
    "sync",
    "sqlite",
    "dump",
    "parquet",
    "tar",
    "first-dump",
]
# What runs on a mount whose traffic is delayed.
Workload = Literal["random", "find", "untar"]
# The state of the store during a row. The first three lock the files in the page cache.
# In a "cached" row, a mount has also read them before.
Condition = Literal["warm", "cached", "busy", "restarted", "limited"]
# The parts of docs/reference/benchmarks.md. Each is rewritten when all of its rows have been measured.
SECTIONS = (
    "s3",
    "features",
    "server",
    "cluster",
    "machines",
    "contents",
    "disk",
    "erasure",
    "python",
    "mount",
    "other",
    "distance",
    "edits",
)
# Further parts, whose tables are measured as a whole and have no `Row`.
INTERNET = "internet"
MIRROR = "mirror"
AGED = "aged"

# A "busy" row is measured while other clients read large files.
BUSY_CONNECTIONS = 64
BUSY_FILES = 64
BUSY_FILE_BYTES = 4 * MIB
# In a "limited" row, this covers all of a system's processes and their page cache.
MEMORY_LIMIT_BYTES = 512 * MIB
# SeaweedFS codes only with 10+4. On seven servers, that has the space and the tolerance of the others' 5+2.
CODED_SERVERS = 7
LOST_SERVERS = 2
# The round trip that is added between a client and its server, and between the servers of a delayed cluster.
DISTANCE_MS = 40
SERVER_DISTANCE_MS = 2
# The round trip that is added between a mount and its server, in the rows with a `Workload`.
MOUNT_DISTANCE_MS = 20
RANDOM_READS = 100
RANDOM_READ_BYTES = 4 * KIB
# The length of a short append, and how many the table of features times.
APPENDED_BYTES = 4 * KIB
APPENDS = 100
# The round trip that is added between a server and the bucket of its cold tier.
BUCKET_DISTANCE_MS = 20
# The link of the table of edits, in each direction, and what an edit changes in a database and in an archive.
EDITS_BYTES_PER_S = 100_000_000 // 8
CHANGED_ROWS = 50
CHANGED_MEMBERS = 10
# With its default of 4, rclone would mostly wait for the network.
RCLONE_TRANSFERS = 64
# Rows with files of at least this size also measure a cluster without internal TLS, which the peers lack.
PLAINTEXT_BYTES_MIN = MIB
# The sizes of the clusters that have one process for each machine. The larger one shows the local share falling.
MACHINES = 3
MORE_MACHINES = 5
# MinIO's default for three drives.
MINIO_MACHINES_PARITY = 1


@dataclass(frozen=True)
class System:
    label: str
    # A key of `servers.LAUNCHERS`.
    launcher: str
    # A key of the programs that `__main__` locates. A side whose program is not given is left out.
    program: str


HAYSTORE = System("Haystore", "haystore", "hay")
POSTGRES = System("Haystore", "haystore-postgres", "hay")
ROCKSDB = replace(HAYSTORE, label="Haystore on RocksDB")
CLUSTER = System("Haystore", "haystore-cluster", "hay")
CACHED_CLUSTER = System("Haystore", "haystore-cached-cluster", "hay")
BASELINE = System("Baseline", "haystore", "baseline")
BASELINE_POSTGRES = System("Baseline", "haystore-postgres", "baseline")
BASELINE_CLUSTER = System("Baseline", "haystore-cluster", "baseline")
SEAWEEDFS = System("SeaweedFS, inline", "seaweedfs", "weed")
SEAWEEDFS_VOLUMES = System("SeaweedFS", "seaweedfs", "weed")
SEAWEEDFS_CLUSTER = System("SeaweedFS", "seaweedfs-cluster", "weed")
MINIO_CLUSTER = System("MinIO", "minio-cluster", "minio")
NGINX = System("nginx", "nginx", "nginx")
HAYSTORE_S3 = System("Haystore", "haystore-s3", "hay")
SEAWEEDFS_S3 = System("SeaweedFS", "seaweedfs-s3", "weed")
MINIO_S3 = System("MinIO", "minio-s3", "minio")
CODED = System("Haystore", "haystore-coded", "hay")
SEAWEEDFS_CODED = System("SeaweedFS", "seaweedfs-coded", "weed")
MINIO_CODED = System("MinIO", "minio-coded", "minio")
BASELINE_S3 = System("Baseline", "haystore-s3", "baseline")
BASELINE_CODED = System("Baseline", "haystore-coded", "baseline")
PLAINTEXT_CLUSTER = System("Haystore without internal TLS", "haystore-plaintext-cluster", "hay")
PLAINTEXT_CODED = replace(PLAINTEXT_CLUSTER, launcher="haystore-plaintext-coded")
MINIO_S3_MACHINES = System("MinIO", "minio-s3-machines", "minio")
RSYNC = System("rsync", "rsync", "rsync")
INTERNET_SYSTEMS = HAYSTORE_S3, SEAWEEDFS_S3, MINIO_S3, BASELINE_S3
AGED_SYSTEMS = INTERNET_SYSTEMS


@dataclass(frozen=True)
class Side:
    system: System
    # Replace the row's values for this side.
    files: int = 0
    store: str = ""
    # Servers of an erasure-coded store are killed first. No later row can use that store.
    is_degraded: bool = False
    # The Python library that reads the files, instead of wrk.
    library: Literal["haystore", "boto3"] | None = None
    # The program and further flags of a mount that is used instead of wrk.
    mount: tuple[str, ...] = ()
    # The client program, if it is not the server's program.
    client: str = ""
    # In the section "features", a key of `features.JOBS`.
    work: str = ""


@dataclass(frozen=True)
class Row:
    name: str
    title: str
    method: Literal["GET", "PUT", "HEAD", "DELETE", "LIST", "CODE"]
    size_bytes: int
    # Rows with the same store share each system's server and its files. Within a store, reads have one
    # size, and come before writes in ascending order of `files`, so that the stated count is the store's.
    # The section "s3" instead has a directory for each size.
    store: str
    sides: tuple[Side, ...]
    files: int = 0
    connections: int = 16
    metric: Metric = "throughput"
    is_large: bool = False
    condition: Condition = "warm"
    section: str = "server"
    is_text: bool = False
    change: Change | None = None
    workload: Workload | None = None
    # In the section "s3": a GET of only this many bytes, a HEAD of keys that do not exist, a multipart PUT.
    range_bytes: int = 0
    is_missing: bool = False
    parts: int = 0

    @property
    def body_bytes(self) -> int:
        return self.range_bytes or self.size_bytes


_S3_SIDES = Side(HAYSTORE_S3), Side(SEAWEEDFS_S3), Side(MINIO_S3), Side(BASELINE_S3)


def size_name(size_bytes: int) -> str:
    return f"{size_bytes // MIB} MiB" if size_bytes >= MIB else f"{size_bytes // KIB} KiB"


def _size_suffix(size_bytes: int) -> str:
    return size_name(size_bytes).replace(" ", "").lower().removesuffix("ib")


def _if_large(size_bytes: int, plaintext: System) -> list[Side]:
    return [Side(plaintext)] if size_bytes >= PLAINTEXT_BYTES_MIN else []


def _cluster_rows(size_bytes: int) -> tuple[Row, Row]:
    """The GET and the PUT row of one size."""
    size, connections = size_name(size_bytes), 16 if size_bytes <= MIB else 4
    suffix = _size_suffix(size_bytes)

    def row(method: Literal["GET", "PUT"], files: int) -> Row:
        plaintext = _if_large(size_bytes, PLAINTEXT_CLUSTER)
        sides = (
            Side(CLUSTER),
            Side(SEAWEEDFS_CLUSTER),
            Side(MINIO_CLUSTER),
            *plaintext,
            Side(BASELINE_CLUSTER),
        )
        name = f"cluster-{method.lower()}-{suffix}"
        title = f"{size} {method}" + (f", {connections} clients" if connections != 16 else "")
        return Row(name, title, method, size_bytes, suffix, sides, files, connections, section="cluster")

    return row("GET", min(2_000, 256 * MIB // size_bytes)), row("PUT", 0)


def _machines_row(machines: int) -> Row:
    size_bytes = 16 * MIB
    connections = 2 * machines
    name = f"machines-{machines}"
    title = f"{machines} machines: {size_name(size_bytes)} GET, {connections} clients"
    sides = (Side(replace(HAYSTORE, launcher=f"haystore-{machines}-machines")),)
    return Row(name, title, "GET", size_bytes, name, sides, 12, connections, section="machines")


def _s3_rows() -> list[Row]:
    haystore = System("Haystore", "haystore-s3-machines", "hay")
    # The two binaries differ least, so their slices are next to each other.
    sides = (
        Side(haystore),
        Side(replace(BASELINE, launcher=haystore.launcher)),
        # SeaweedFS takes 20 s to start and stores only one copy, so it keeps its servers for all rows.
        Side(System("SeaweedFS", "seaweedfs-s3-machines", "weed"), store="s3-machines"),
        Side(MINIO_S3_MACHINES),
        Side(System("Garage", "garage-machines", "garage")),
    )

    def row(
        name: str,
        work: str,
        method: Literal["GET", "PUT", "HEAD", "DELETE"],
        size_bytes: int,
        clients: int,
        files: int = 0,
    ) -> Row:
        name = f"s3-machines-{name}"
        title = f"{work}, {clients} client{'s' if clients > 1 else ''}"
        # A row that writes gigabytes has its own servers, so that their disk space is freed after it.
        store = name if method == "PUT" and size_bytes >= MIB else "s3-machines"
        return Row(name, title, method, size_bytes, store, sides, files, clients, section="s3")

    def put(size_bytes: int, clients: int) -> Row:
        name = f"put-{_size_suffix(size_bytes)}-c{clients}"
        return row(name, f"{size_name(size_bytes)} PUT", "PUT", size_bytes, clients)

    return [
        row("get-16m", "16 MiB GET", "GET", 16 * MIB, 6, files=12),
        replace(row("range", "GET of a 64 KiB range", "GET", 16 * MIB, 18, files=12), range_bytes=64 * KIB),
        row("get-4k", "4 KiB GET", "GET", 4 * KIB, 18, files=1_000),
        row("head", "HEAD", "HEAD", 4 * KIB, 18, files=1_000),
        replace(row("missing", "HEAD of a missing key", "HEAD", 4 * KIB, 18, files=1_000), is_missing=True),
        row("delete", "DELETE", "DELETE", 4 * KIB, 18, files=2_000),
        put(4 * KIB, 18),
        put(32 * KIB, 1),
        put(200 * KIB, 1),
        put(200 * KIB, 18),
        put(2 * MIB, 6),
        put(16 * MIB, 1),
        put(16 * MIB, 3),
        replace(row("multipart", "Multipart upload of 4 × 8 MiB", "PUT", 32 * MIB, 3), parts=4),
    ]


def _feature_rows() -> list[Row]:
    def reference(work: str, label: str, client: str = "") -> Side:
        return Side(replace(HAYSTORE_S3, label=label), work=work, client=client)

    def row(work: str, title: str, compared: Side, size_bytes: int = 4 * KIB, files: int = 0) -> Row:
        name = f"features-{work}"
        sides = Side(HAYSTORE_S3, work=work), Side(BASELINE_S3, work=work), compared
        return Row(name, title, "PUT", size_bytes, name, sides, files, metric="time", section="features")

    put = reference("put", "One PUT")
    small_puts = reference("small-puts", "As many PUTs of that size")
    own_copy = reference("cp-own", "In one's own tree")
    own_reads = reference("read-own", "In one's own tree")
    rclone = reference("rclone", f"rclone, {RCLONE_TRANSFERS} transfers", "rclone")
    large_bytes = 128 * MIB
    large = size_name(large_bytes)
    files = 5_000
    return [
        row("chunked", f"Chunked upload of {large}", put, large_bytes),
        row("tus-5m", f"tus upload of {large}, in pieces of 5 MB", put, large_bytes),
        row("tus-64k", f"tus upload of {large}, in pieces of 64 KiB", put, large_bytes),
        row("append", f"{APPENDS} appends of {size_name(APPENDED_BYTES)} to 7 MiB", small_puts, 7 * MIB),
        row("cp-within", "`hay cp -r` within a shared namespace", own_copy, files=files),
        row("cp-into", "`hay cp -r` into a shared namespace", own_copy, files=files),
        row(
            "cold-zip", f"Zip of a cold folder, {BUCKET_DISTANCE_MS} ms from the bucket", rclone, files=1_000
        ),
        row("read-link", "First reads through a link", own_reads, files=files),
        row("read-namespace", "First reads in a shared namespace", own_reads, files=files),
        row("hay-put", f"`hay put` of {large}", reference("mc-put", "`mc put`", "mc"), large_bytes),
        row("hay-cat", f"`hay cat` of {large}", reference("mc-cat", "`mc cat`", "mc"), large_bytes),
        row("tree", "`hay tree`", reference("ls", "`hay ls -R`"), files=files),
        row("archive", "`hay archive`", reference("tar", "`tar` of local files"), files=files),
    ]


def _contents_rows(kind: Literal["text", "encrypted"], launcher: str) -> list[Row]:
    """The reads have one client, because further clients would use the time in which a download waits."""

    def sides(launcher: str) -> tuple[Side, ...]:
        return tuple(Side(replace(system, launcher=launcher)) for system in (HAYSTORE, BASELINE))

    near = sides(launcher)
    delayed = sides(f"{launcher}-delayed")
    get_title = f"{kind.capitalize()}: 64 MiB GET, 1 client"
    put_title = f"{kind.capitalize()}: 4 MiB PUT, 4 clients"
    delayed_title = f"{get_title}, {SERVER_DISTANCE_MS} ms between servers"
    rows = [
        Row(f"{kind}-get", get_title, "GET", 64 * MIB, kind, near, files=2, connections=1),
        Row(f"{kind}-get-delayed", delayed_title, "GET", 64 * MIB, kind, delayed, files=2, connections=1),
        Row(f"{kind}-put", put_title, "PUT", 4 * MIB, kind, near, connections=4),
    ]
    return [replace(row, section="contents", is_text=kind == "text") for row in rows]


def _distance_rows(change: Change, title: str, files: int = 0) -> list[Row]:
    """The upload and the download of small files, or else of one large file."""
    rclone = Side(
        replace(MINIO_S3, label=f"rclone with MinIO, {RCLONE_TRANSFERS} transfers"), client="rclone"
    )
    sides = Side(HAYSTORE), Side(RSYNC), rclone, Side(BASELINE)
    size_bytes = 4 * KIB if files else GIB
    store = "distance-small" if files else "distance-large"
    rows = [
        Row(f"{change}-up", f"Upload: {title}", "PUT", size_bytes, store, sides, files),
        Row(f"{change}-down", f"Download: {title}", "GET", size_bytes, store, sides, files),
    ]
    return [replace(row, section="distance", metric="time", change=change) for row in rows]


def _edit_rows(change: Change, title: str, size_mib: int) -> list[Row]:
    """The upload and the download of an edited file, on a slow link."""
    sides = Side(HAYSTORE), Side(RSYNC), Side(BASELINE)
    rows = _distance_rows(change, f"{title}, about {size_mib} MiB")
    return [
        replace(row, size_bytes=size_mib * MIB, store="edits", sides=sides, section="edits") for row in rows
    ]


def _coded_rows(suffix: str, size_bytes: int, files: int) -> tuple[Row, Row]:
    """The healthy and the degraded reads of one size."""
    connections = 16 if size_bytes <= MIB else 4

    def row(name: str, state: str, *sides: Side) -> Row:
        title = f"{state} {size_name(size_bytes)} GET" + (
            f", {connections} clients" if connections != 16 else ""
        )
        return Row(
            f"{name}-get-{suffix}",
            title,
            "GET",
            size_bytes,
            suffix,
            sides,
            files,
            connections,
            section="erasure",
        )

    plaintext = _if_large(size_bytes, PLAINTEXT_CODED)
    healthy = Side(CODED), Side(SEAWEEDFS_CODED), Side(MINIO_CODED), *plaintext, Side(BASELINE_CODED)
    degraded = [Side(side.system, is_degraded=True) for side in healthy]
    reference = Side(replace(CODED, label="Haystore, healthy"), store=f"{suffix}-healthy")
    return row("coded", "Healthy", *healthy), row("degraded", "Degraded", *degraded, reference)


def _mount_rows() -> list[Row]:
    def side(system: System, label: str, *mount: str) -> Side:
        return Side(replace(system, label=label), mount=mount)

    hay = side(HAYSTORE, "hay mount", "hay")
    weed = side(SEAWEEDFS, "weed mount", "weed")
    rclone = side(HAYSTORE_S3, "rclone", "rclone")
    caching_rclone = side(HAYSTORE_S3, "rclone, full cache", "rclone", "--vfs-cache-mode=full")
    baseline = side(BASELINE, "Baseline", "baseline")
    writers = hay, baseline, weed, rclone
    cold = hay, baseline, weed, caching_rclone, rclone
    unchecked = side(HAYSTORE, "hay mount --open-ttl 1h", "hay", "--open-ttl=1h")
    cached = hay, baseline, weed, caching_rclone, unchecked
    small, large = 16 * KIB, 64 * MIB
    rows = [
        Row("mount-write", "Sequential write, 64 MiB", "PUT", large, "mount-write", writers, 4),
        Row("mount-read", "Sequential read, 64 MiB", "GET", large, "mount-read", cold, 4),
        Row("mount-create", "Create, 16 KiB", "PUT", small, "mount-create", writers, 2_000),
        Row("mount-cold", "Cold read, 16 KiB", "GET", small, "mount", cold, 2_000),
        Row("mount-cached", "Cached read, 16 KiB", "GET", small, "mount", cached, 2_000, condition="cached"),
    ]
    return [replace(row, section="mount", connections=1) for row in rows]


def _distant_mount_row(workload: Workload, title: str, size_bytes: int, files: int = 0) -> Row:
    # These flags save round trips.
    rclone = "rclone", "--s3-no-check-bucket", "--s3-no-head"
    # By default, the cache would wait for 5 s before each upload.
    cache = "--vfs-cache-mode=full", "--vfs-write-back=100ms", f"--transfers={RCLONE_TRANSFERS}"
    sides = (
        Side(replace(HAYSTORE, label="hay mount"), mount=("hay",)),
        Side(BASELINE, mount=("baseline",)),
        Side(
            System("weed mount", "seaweedfs-public", "weed"), mount=("weed", "-volumeServerAccess=publicUrl")
        ),
        Side(replace(HAYSTORE_S3, label="rclone"), mount=rclone),
        Side(replace(HAYSTORE_S3, label="rclone, full cache"), mount=(*rclone, *cache)),
    )
    name = f"mount-{workload}"
    title = f"At {MOUNT_DISTANCE_MS} ms: {title}, {size_name(size_bytes)}"
    row = Row(name, title, "PUT" if workload == "untar" else "GET", size_bytes, name, sides, files)
    return replace(row, section="mount", connections=1, metric="time", workload=workload)


_OTHER_ROWS = (
    Row(
        "postgres-get",
        "PostgreSQL: 4 KiB GET",
        "GET",
        4 * KIB,
        "postgres",
        (Side(POSTGRES), Side(ROCKSDB), Side(BASELINE_POSTGRES)),
        files=2_000,
    ),
    Row(
        "postgres-put",
        "PostgreSQL: 4 KiB PUT",
        "PUT",
        4 * KIB,
        "postgres",
        (Side(POSTGRES), Side(ROCKSDB), Side(BASELINE_POSTGRES)),
    ),
    Row("s3-list-50k", "S3: keys listed", "LIST", KIB, "s3-list", _S3_SIDES, files=50_000),
    Row("s3-list-1m", "S3: keys listed", "LIST", KIB, "s3-list", _S3_SIDES, files=1_000_000, is_large=True),
)

ROWS = (
    *_s3_rows(),
    *_feature_rows(),
    Row(
        "get-50k",
        "1 KiB GET",
        "GET",
        KIB,
        "1k",
        (Side(HAYSTORE), Side(SEAWEEDFS), Side(BASELINE)),
        files=50_000,
    ),
    Row("get-500k", "1 KiB GET", "GET", KIB, "1k", (Side(HAYSTORE), Side(SEAWEEDFS)), files=500_000),
    Row(
        "get-5m",
        "1 KiB GET",
        "GET",
        KIB,
        "1k",
        (Side(HAYSTORE), Side(HAYSTORE, files=50_000, store="1k-small")),
        files=5_000_000,
        metric="cpu",
        is_large=True,
    ),
    Row(
        "get-4k",
        "4 KiB GET",
        "GET",
        4 * KIB,
        "4k",
        (Side(HAYSTORE), Side(SEAWEEDFS), Side(NGINX), Side(BASELINE)),
        files=2_000,
    ),
    Row("put-4k", "4 KiB PUT", "PUT", 4 * KIB, "4k", (Side(HAYSTORE), Side(SEAWEEDFS), Side(BASELINE))),
    *_cluster_rows(4 * KIB),
    *_cluster_rows(16 * MIB),
    Row(
        "cached-get",
        "Cached 1 MiB GET",
        "GET",
        MIB,
        "cached",
        (Side(CACHED_CLUSTER), Side(replace(CLUSTER, label="Haystore, uncached"))),
        files=32,
        section="cluster",
    ),
    Row(
        "busy-get",
        f"4 KiB GET, 4 clients, while {BUSY_CONNECTIONS} others read {size_name(BUSY_FILE_BYTES)} files",
        "GET",
        4 * KIB,
        "busy",
        (Side(CLUSTER), Side(SEAWEEDFS_CLUSTER), Side(BASELINE_CLUSTER)),
        files=2_000,
        connections=4,
        metric="p99",
        condition="busy",
        section="cluster",
    ),
    _machines_row(MACHINES),
    _machines_row(MORE_MACHINES),
    *_contents_rows("text", "haystore-cluster"),
    *_contents_rows("encrypted", "haystore-encrypted-cluster"),
    Row(
        "restarted-get",
        "16 KiB GET after a restart",
        "GET",
        16 * KIB,
        "restarted",
        (Side(HAYSTORE), Side(SEAWEEDFS_VOLUMES)),
        files=50_000,
        condition="restarted",
        section="disk",
    ),
    Row(
        "limited-get",
        f"64 KiB GET in {size_name(MEMORY_LIMIT_BYTES)} of memory",
        "GET",
        64 * KIB,
        "limited",
        (Side(HAYSTORE), Side(SEAWEEDFS_VOLUMES)),
        files=10 * MEMORY_LIMIT_BYTES // (64 * KIB),
        condition="limited",
        section="disk",
    ),
    Row(
        "coding",
        "Coding 4 MiB files",
        "CODE",
        4 * MIB,
        "coding",
        (Side(CODED), Side(SEAWEEDFS_CODED), Side(MINIO_CODED), Side(PLAINTEXT_CODED), Side(BASELINE_CODED)),
        files=128,
        metric="coding",
        section="erasure",
    ),
    # These files fill one block of 1 MiB in each of SeaweedFS's data shards.
    *_coded_rows("4k", 4 * KIB, 2_450),
    *_coded_rows("4m", 4 * MIB, 64),
    Row(
        "python-get",
        "4 KiB reads from Python",
        "GET",
        4 * KIB,
        "python",
        (
            Side(replace(HAYSTORE_S3, label="haystore package"), library="haystore"),
            Side(replace(HAYSTORE_S3, label="boto3, 16 threads"), library="boto3"),
        ),
        files=20_000,
        section="python",
    ),
    *_mount_rows(),
    _distant_mount_row("random", f"{RANDOM_READS} random {size_name(RANDOM_READ_BYTES)} reads", 256 * MIB),
    # SeaweedFS would store smaller files inline, and send their contents with each listing.
    _distant_mount_row("find", "`find`", 16 * KIB, files=1_000),
    _distant_mount_row("untar", "`tar -x`", 16 * KIB, files=60),
    *(replace(row, section="other") for row in _OTHER_ROWS),
    *_distance_rows("overwrite", "1 GiB, one byte overwritten"),
    *_distance_rows("insert", "1 GiB, one byte inserted"),
    *_distance_rows("append", f"1 GiB, {size_name(APPENDED_BYTES)} appended"),
    *_distance_rows("unrelated", "1 GiB, unrelated contents"),
    *_distance_rows("tree", "`-r`, 4 KiB", files=10_000),
    *_distance_rows("sync", "`sync`, 4 KiB", files=10_000),
    *_edit_rows("sqlite", f"SQLite, {CHANGED_ROWS} rows updated", 125),
    *_edit_rows("dump", f"SQL dump, 0.1 % inserted and {CHANGED_ROWS} rows updated", 110),
    *_edit_rows("parquet", "Parquet, 0.1 % appended", 85),
    *_edit_rows("tar", f"tar, {CHANGED_MEMBERS} files edited", 200),
    *_edit_rows("first-dump", "SQL dump, first transfer", 110),
)


def resolve(row: Row, programs: set[str], scale: float) -> Row:
    """Drops the sides without a program, scales the file counts, and gives each side its count and store."""

    def scaled(files: int) -> int:
        return max(1, round(files * scale)) if files else 0

    sides = tuple(
        replace(side, files=scaled(side.files or row.files), store=side.store or row.store)
        for side in row.sides
        if programs.issuperset([side.system.program, side.client or side.system.program, *side.mount[:1]])
    )
    # A row with a single large file scales its size instead.
    has_one_file = (row.change or row.workload or row.section == "features") and not row.files
    size_bytes = scaled(row.size_bytes) if has_one_file else row.size_bytes
    return replace(row, sides=sides, files=scaled(row.files), size_bytes=size_bytes)


def disk_bytes_needed(row: Row, pairs: int, slice_seconds: int) -> int:
    """A generous estimate for a resolved row, including logs, compaction and the servers' free-space reserves."""
    seconds_per_side = pairs * slice_seconds
    if row.change or row.workload == "random":
        # Each side has a local copy, and up to three versions on its server.
        data = 4 * len(row.sides) * max(1, row.files) * row.size_bytes
    elif row.section == "features":
        # Each slice stores one file or one tree, and perhaps a temporary copy.
        data = 2 * len(row.sides) * pairs * max(1, row.files) * row.size_bytes
    elif row.method in ("GET", "HEAD", "LIST"):
        data = sum(2 * side.files * (row.size_bytes + KIB) for side in row.sides)
    elif row.section == "mount":
        # A slice writes a fixed amount, and there are no more slices than seconds.
        data = len(row.sides) * seconds_per_side * row.files * row.size_bytes
    else:
        bytes_per_second = 800 * MIB if row.size_bytes >= MIB else 100 * MIB
        data = len(row.sides) * seconds_per_side * bytes_per_second
    return data + 4 * GIB
