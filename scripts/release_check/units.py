"""The units of the release check, in the order in which they run."""

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

REQUIRED_SEEDS = 1000
FUZZ_MINUTES = 2
# How long a test repeats one random fault. Tests that enumerate crash points are not limited.
ROUNDS_SECONDS = 90
# How long the tiers move volumes under load.
TIERS_SECONDS = 240
# How long the cluster with all features gets kills, before it is lost and restored.
ALL_FEATURES_SECONDS = 600

BUILD = "build"
TEST_BUILD = "test-build"

# The tests' own code is compiled as for `make test`. The servers that they start are the binary that ships.
RUST = "HAY_SOAK=1 bash scripts/test.sh rust"
RUST_PASSED = r"test result: ok\. [1-9]"
PYTEST = "HAY_SOAK=1 .cache/python/bin/python -B -m pytest --quiet --tb=short"


@dataclass(frozen=True)
class Unit:
    name: str
    # A shell command. HAY_BINARY names the binary under test, and HAY_RECORD the record's directory.
    command: str
    # The expected duration on two cores.
    minutes: float
    needs: tuple[str, ...] = ()
    # The output must match this, because cargo also succeeds if a filter selects no test.
    proof: str = ""
    # The simulation whose failed seeds the output names.
    simulation: str | None = None


@dataclass(frozen=True)
class Simulation:
    name: str
    test: str
    batch_seeds: int
    batch_minutes: float

    def unit(self, first: int, count: int) -> Unit:
        seeds = f"seed-{first}" if count == 1 else f"seeds-{first}-{first + count - 1}"
        return Unit(
            name=f"{self.name}-{seeds}",
            command=f"HAY_FIRST_SEED={first} HAY_SEEDS={count} {RUST} --lib -- --nocapture {self.test}",
            minutes=max(0.1, self.batch_minutes * count / self.batch_seeds),
            needs=(TEST_BUILD,),
            proof=RUST_PASSED,
            simulation=self.name,
        )

    def batches(self, first: int) -> Iterator[Unit]:
        return (self.unit(start, self.batch_seeds) for start in itertools.count(first, self.batch_seeds))


SIMULATIONS = [
    Simulation("cluster", "faults_lose_no_acknowledged_write_and_writes_resume", 125, 3),
    Simulation("volume", "seeded_faults_lose_nothing_and_serve_no_wrong_data", 1000, 0.3),
]

# A group is a name, its filters and its minutes. A test belongs to the first group that selects it.
Group = tuple[str, str, float]
END_TO_END: list[Group] = [
    ("faults", "cluster::faults::", 5),
    ("failover", "cluster::filers:: cluster::master_failover:: cluster::orphans:: cluster::reshape::", 4),
    ("cluster", "cluster::", 14),
    ("erasure", "erasure::", 6),
    ("tiers", "tiers::", 9),
    ("offsite", "offsite:: offsite_faults::", 15),
    ("memory", "memory:: bench:: indistinguishable::", 6),
    ("uploads", "uploads:: files:: chunking::", 5),
    ("other", "", 12),
]
CRATES: list[Group] = [
    ("postgres", "postgres::", 8),
    ("stores", "store::", 12),
    ("snapshots", "snapshots_are_consistent_in_random_histories snapshot_of_many_files", 25),
    ("other", "", 15),
]
# These are too slow in the build of `make test`, and need an idle machine.
OPTIMISED: list[Group] = [
    ("large-cluster", "large_cluster_is_read", 2),
    ("crashes", "simulated::enumerated::", 8),
    ("volumes", "many_needles replicate::tests::compactions:: simulated::fuzz::", 5),
]


def partition(prefix: str, command: str, groups: Sequence[Group], needs: tuple[str, ...]) -> Iterator[Unit]:
    for name, filters, minutes in groups:
        yield Unit(f"{prefix}-{name}", f"{command} --show-output {filters}", minutes, needs, RUST_PASSED)
        command += skipping(filters)


def skipping(filters: str) -> str:
    return "".join(f" --skip {name}" for name in filters.split())


def rust_soak() -> Iterator[Unit]:
    command = f"HAY_ROUNDS_SECONDS={ROUNDS_SECONDS} HAY_SECONDS={TIERS_SECONDS} {RUST} --test e2e --"
    yield from partition("e2e", command, END_TO_END, (BUILD, TEST_BUILD))
    elsewhere = [simulation.test for simulation in SIMULATIONS] + [filters for _, filters, _ in OPTIMISED]
    yield from partition("crates", f"{RUST} --lib --{skipping(' '.join(elsewhere))}", CRATES, (TEST_BUILD,))
    cargo = "cargo test --locked --profile soak -p hay-simulation -p hay-volume-server --lib"
    yield Unit("optimised-build", f"{cargo} --no-run", 12, (TEST_BUILD,))
    command = f"HAY_SOAK=1 HAY_SEEDS=100000 HAY_STEPS=3 HAY_NEEDLES=10000000 {cargo} -- --test-threads=1"
    yield from partition("optimised", command, OPTIMISED, ("optimised-build",))


def client_soak() -> Iterator[Unit]:
    setup = "sh scripts/setup.sh soak && sh scripts/setup-interop.sh soak"
    all_features = "tests/system/test_all_features.py"
    command = f"{setup} && {PYTEST} tests/system --ignore {all_features} -m 'soak or interop'"
    yield Unit("s3-mounts", f"{command} -k test_mount", 15, (BUILD,))
    yield Unit("s3-clients", f"{command} -k 'not test_mount'", 20, (BUILD,))
    command = f"HAY_SECONDS={ALL_FEATURES_SECONDS} {PYTEST} --capture=no {all_features}"
    yield Unit("s3-all-features", command, 13, (BUILD,))
    for backend in ["postgres", "distributed"]:
        command = f"{PYTEST} tests/system --backend {backend} -m 'not interop and not soak'"
        yield Unit(f"s3-{backend}", command, 12, (BUILD,))
    yield Unit("python", f"{PYTEST} clients/python --backend postgres", 2, (BUILD,))


def fuzzing(targets: Sequence[str]) -> Iterator[Unit]:
    yield Unit("fuzz-build", "make fuzz FUZZ_SECONDS=1", 8)
    for start in range(0, len(targets), 2):
        pair = targets[start : start + 2]
        command = f"make fuzz FUZZ_SECONDS={FUZZ_MINUTES * 60} T='{' '.join(pair)}'"
        yield Unit("-".join(["fuzz", *pair]), command, FUZZ_MINUTES, ("fuzz-build",))


def required(
    failed_seeds: Mapping[str, Sequence[int]], fuzz_targets: Sequence[str], *, builds: bool = True
) -> Iterator[Unit]:
    """Unless `builds` is set, the record already has a binary, which is only packaged."""
    yield Unit(TEST_BUILD, f"{RUST} --lib --test e2e --no-run", 12)
    for simulation in SIMULATIONS:
        yield from (simulation.unit(seed, 1) for seed in failed_seeds.get(simulation.name, []))
    package = 'CARGO_TARGET_DIR="$HAY_RECORD" sh scripts/package.sh'
    package += ' && cd "$HAY_RECORD" && sha256sum release/hay package/* >SHA256SUMS'
    build = 'CARGO_PROFILE_RELEASE_DEBUG=line-tables-only make build PGO="${PGO:-1}"'
    build += ' && install -D "${CARGO_TARGET_DIR:-target}/release/hay" "$HAY_BINARY"'
    yield Unit(BUILD, f"{build} && {package}", 40) if builds else Unit(BUILD, package, 1)
    yield Unit("install", 'sh scripts/check-packages.sh "$HAY_RECORD/package"', 0.2, (BUILD,))
    yield Unit("client", "make check-client", 6)
    yield Unit("upgrade-rocksdb", "make test-upgrade T=rocksdb", 9, (BUILD,))
    yield Unit("upgrade-postgres", "make test-upgrade T=postgres", 1.5, (BUILD,))
    yield Unit("upgrade-distributed", "make test-upgrade T=distributed", 1.5, (BUILD,))
    yield Unit("upgrade-peers", "make test-upgrade T=peers", 2, (BUILD,))
    yield Unit("upgrade-access", "make test-upgrade T=access", 0.5, (BUILD,))
    for simulation in SIMULATIONS:
        yield from itertools.islice(simulation.batches(1), REQUIRED_SEEDS // simulation.batch_seeds)
    yield from rust_soak()
    yield from client_soak()
    yield Unit("machine-faults-roles", "HAY_SOAK=1 make test-faults T=roles", 10, (BUILD,))
    yield Unit("machine-faults-server", "HAY_SOAK=1 make test-faults T=server", 22, (BUILD,))
    yield from fuzzing(fuzz_targets)
    # Each scenario continues with the cluster and the files of the previous one.
    yield Unit("kubernetes", "make test-kubernetes", 30, (BUILD,))


def spare() -> Iterator[Unit]:
    """Further seeds, without end."""
    batches = [simulation.batches(REQUIRED_SEEDS + 1) for simulation in SIMULATIONS]
    return itertools.chain.from_iterable(zip(*batches, strict=True))


def failed_spare(failed: set[str]) -> Iterator[Unit]:
    """The units of seeds with these names. Once one has failed, it is required."""
    for simulation, name in itertools.product(SIMULATIONS, sorted(failed)):
        match = re.fullmatch(rf"{simulation.name}-seeds?-(\d+)(-\d+)?", name)
        if match:
            yield simulation.unit(int(match[1]), simulation.batch_seeds if match[2] else 1)
