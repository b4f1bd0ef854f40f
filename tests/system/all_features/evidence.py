"""Shows that a run has used each feature, so that a wrong setting cannot make the test pass."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from .cluster import Cluster
from .load import Load
from .writer import Profile

INTERFACES = ["native", "s3", "mount-0", "mount-1", "slow"]
OPERATIONS = [
    *(f"{interface} {verb}" for interface in INTERFACES for verb in ["read", "write"]),
    *["delete", "rename", "snapshot", "trash delete", "trash restore"],
    *["interrupted", "noise accepted", "noise refused"],
]
COUNTERS = [
    "hay_filer_copies_collected_total",
    "hay_filer_offsite_uploaded_bytes_total",
    "hay_volume_shard_reads_total",
    "hay_volume_reconstructed_reads_total",
]


def gather(cluster: Cluster, load: Load) -> dict[str, int]:
    """None of these counts may be zero."""
    totals = load.done() + cluster.counters()
    counts = {name: totals[name] for name in OPERATIONS + COUNTERS}
    volumes = cluster.hay("volume list")["volumes"]
    counts["coded volumes"] = sum(bool(volume["coding"]) for volume in volumes)
    return counts


def in_plaintext(profiles: Sequence[Profile], paths: Iterable[Path]) -> set[str]:
    """The encryption modes of the profiles whose contents appear in these files."""
    modes = set()
    for path in paths:
        # The servers are running, and remove files.
        with suppress(FileNotFoundError):
            data = path.read_bytes() if path.is_file() else b""
            modes |= {profile.encryption for profile in profiles if profile.marker in data}
    return modes


def check_encryption(cluster: Cluster, bucket_directory: Path, load: Load) -> None:
    profiles = [writer.profile for writer in load.writers]
    assert in_plaintext(profiles, cluster.directory.rglob("*")) == {"none"}
    assert in_plaintext(profiles, bucket_directory.rglob("*")) == set()
