"""The internet table: one tenant's latency while another tenant has many slow transfers.

- The slow clients run in their own process, with 1,460-byte segments, 64 KiB send buffers, and receive
  buffers for 0.16 s of data. Each moves data ten times a second, and does not retry. The downloads share four
  files of 32 MiB. Each upload first sends a head start of 1 to 9 MiB at full speed, for at most 20 s.
- The second tenant sends one request at a time, and each of the four kinds gets a quarter of a phase. If
  either phase has fewer than 1,000 requests of a kind, the cell compares the maxima. A failed request ranks
  as the slowest, and does not fail the run. Rates cover the clients that are still connected.
- Memory is the server's resident size, without the kernel's socket buffers. The peak covers the head starts
  and the loaded phase. Above its TCP memory threshold (`net.ipv4.tcp_mem`), Linux restricts all sockets,
  which can delay any request. That row is empty if the benchmark cannot read the threshold.
"""

import resource
from contextlib import closing
from functools import partial

from . import contents, page_cache, slow_clients
from .client import Endpoint
from .errors import BenchError
from .internet_results import Load, SystemResult
from .machine import progress
from .prober import OPERATIONS, Prober
from .rows import GIB, MIB
from .slow_clients import Job, Request, SlowClients
from .store import FIRST_WRITE, Store

DOWNLOAD_FILES = 4
DOWNLOAD_BYTES = 32 * MIB
UPLOAD_BYTES = 64 * MIB
# The head starts are spread over this range, so that the uploads do not all complete a chunk at once.
HEAD_START_BYTES_MIN = MIB
HEAD_START_BYTES_MAX = 9 * MIB
# The server's socket buffer holds up to this much of a download, whose end must stay with the server.
BUFFERED_BYTES_MAX = 4 * MIB
WARM_UP_SECONDS = 0.5
SETTLE_SECONDS_MAX = 5
# Covers the start of the clients' process and the prober's work between its requests.
MARGIN_SECONDS = 10
# A server may need a socket, a file and an internal connection's two ends for each client.
DESCRIPTORS_PER_CLIENT = 4


def seconds_max(load: Load) -> int:
    """The longest that the slow clients run: each operation's last request may time out."""
    ramp = max(load.ramp_seconds_max, slow_clients.CONNECT_SECONDS) + slow_clients.DRAIN_SECONDS
    return ramp + load.probe_seconds + len(OPERATIONS) * load.timeout_seconds + MARGIN_SECONDS


def disk_bytes_needed(load: Load) -> int:
    """A generous estimate for one system, including the servers' free-space reserves."""
    uploaded = load.uploads * (HEAD_START_BYTES_MAX + load.rate_bytes_per_s * seconds_max(load))
    return uploaded + load.probe_seconds * 100 * MIB + 4 * GIB


def require_unfinished_transfers(load: Load) -> None:
    if load.rate_bytes_per_s * seconds_max(load) > DOWNLOAD_BYTES - BUFFERED_BYTES_MAX:
        raise BenchError("the slow downloads could finish early; lower --slow-rate or the durations")


def raise_descriptor_limit(load: Load) -> None:
    """The servers and the slow clients inherit the limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < (needed := DESCRIPTORS_PER_CLIENT * (load.downloads + load.uploads)):
        raise BenchError(f"the slow clients need {needed:,} file descriptors; raise `ulimit -Hn`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def slow_requests(endpoint: Endpoint, load: Load) -> list[Request]:
    """The downloads and the uploads are mixed evenly, so that neither kind gets to the server first."""

    def head(method: str, number: int, size_bytes: int) -> bytes:
        target = endpoint.prefix + contents.path(number)
        headers = {"host": endpoint.address, "content-length": str(size_bytes)}
        headers |= endpoint.headers(method, target, None)
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
        return "\r\n".join([*lines, "", ""]).encode()

    spread_bytes = HEAD_START_BYTES_MAX - HEAD_START_BYTES_MIN
    placed = [
        (n / load.downloads, Request(head("GET", n % DOWNLOAD_FILES, 0))) for n in range(load.downloads)
    ]
    for n in range(load.uploads):
        # The longest head starts begin first.
        head_start_bytes = HEAD_START_BYTES_MAX - spread_bytes * n // load.uploads
        upload = Request(head("PUT", FIRST_WRITE + n, UPLOAD_BYTES), True, head_start_bytes)
        placed.append((n / load.uploads, upload))
    return [request for _, request in sorted(placed, key=lambda each: each[0])]


def measure(busy: Store, probed: Store, version: str, load: Load) -> SystemResult:
    """`busy` and `probed` are two tenants of one system."""
    group = busy.group
    prober = Prober(probed.endpoint, probed.pool, load.timeout_seconds)
    busy.wait_for_volumes()
    probed.wait_for_volumes()
    # Concurrent writes would leave garbage in a server's heap, which would count towards its peak.
    for number in range(DOWNLOAD_FILES):
        busy.endpoint.send("PUT", contents.path(number), contents.content(busy.pool, number, DOWNLOAD_BYTES))
    prober.fill()
    busy.settle(SETTLE_SECONDS_MAX)
    with page_cache.pinned(group.directory):
        prober.run(WARM_UP_SECONDS)
        idle = prober.run(load.probe_seconds)
        if failed := [title for title, samples in idle.items() if samples.failures]:
            raise BenchError(f"a {failed[0]} failed on the idle store: {idle[failed[0]].failures}")
        busy.settle(SETTLE_SECONDS_MAX)
        group.reset_peak_memory()
        idle_memory_bytes = group.peak_memory_bytes()
        progress(f"  {busy.label}: measured the idle store; starting the slow clients")
        requests = slow_requests(busy.endpoint, load)
        job = Job(
            busy.endpoint.address, requests, load.rate_bytes_per_s, load.ramp_seconds_max, seconds_max(load)
        )
        with closing(SlowClients(job)) as clients:
            clients.wait_until_steady()
            progress(f"  {busy.label}: measuring under load")
            loaded = prober.run(load.probe_seconds)
            peak_memory_bytes = group.peak_memory_bytes()
            report = clients.finish()
    for size_bytes, number in prober.last_written.items():
        # A server may refuse requests until it has noticed that the slow clients are gone.
        group.wait_for(partial(probed.verify_sample, range(number, number + 1), size_bytes))
    return SystemResult(busy.label, version, idle, loaded, report, idle_memory_bytes, peak_memory_bytes)
