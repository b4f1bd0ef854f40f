"""The command line."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from . import aged, fuse, internet, machine, mirror, network, table
from .errors import BenchError
from .internet_results import InternetResult, Load
from .machine import progress
from .mirror_sites import MIRRORS, Sites
from .results import Results, mean_lead, merge
from .rows import (
    AGED,
    AGED_SYSTEMS,
    BASELINE,
    GIB,
    INTERNET,
    INTERNET_SYSTEMS,
    MINIO_CLUSTER,
    MINIO_CODED,
    MINIO_S3_MACHINES,
    MIRROR,
    ROWS,
    SECTIONS,
    Row,
    System,
    disk_bytes_needed,
    resolve,
)
from .runner import STOP_SIGNALS, Runner
from .servers import postgres_programs

ROOT = Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/reference/benchmarks.md"
README = ROOT / "README.md"


def parse_arguments() -> argparse.Namespace:
    names = [*SECTIONS, INTERNET, MIRROR, AGED, *(row.name for row in ROWS)]
    parser = argparse.ArgumentParser(
        prog="python3 -m bench", description="Compares Haystore with other stores under wrk."
    )
    option = parser.add_argument
    option("--rows", nargs="+", choices=names, metavar="ROW", help=f"measure only these: {', '.join(names)}")
    option("--large", action="store_true", help="add the rows with 1 and 5 million files")
    option("--hay", type=Path, default=ROOT / "target/release/hay", help="the binary to measure")
    option("--baseline", type=Path, help="an older hay binary to compare with")
    option("--no-peers", action="store_true", help="measure only the hay binaries; implies --no-docs")
    option("--slice", type=int, default=3, metavar="SECONDS", help="length of a slice (default: 3)")
    option("--pairs", type=int, default=5, help="minimum slices for each system and row (default: 5)")
    option("--pairs-max", type=int, help="most slices if a row's ratios disagree (default: 3 times --pairs)")
    option("--distance-pairs", type=int, default=1, help="slices for the distance table (default: 1)")
    option(
        "--scale",
        type=float,
        default=1.0,
        help="multiply the numbers of files and of slow clients, and the large files, by this, for a smoke run",
    )
    option("--dir", type=Path, default=Path("/var/tmp"), help="where to keep the data (default: /var/tmp)")
    option("--no-docs", action="store_true", help="write no tables, as in a scaled run")
    option("--report", nargs="+", type=Path, metavar="JSON", help="measure nothing; combine saved results")
    internet_options = parser.add_argument_group("the internet table")
    for flag, default, unit, text in (
        ("--slow-rate", Load.rate_bytes_per_s // 1000, "KB_PER_S", "rate of each slow client"),
        ("--ramp", Load.ramp_seconds_max, "SECONDS", "time allowed for the uploads' head starts"),
        ("--phase", Load.probe_seconds, "SECONDS", "length of the idle and of the loaded phase"),
        ("--timeout", Load.timeout_seconds, "SECONDS", "time after which a measured request fails"),
    ):
        internet_options.add_argument(
            flag, type=int, default=default, metavar=unit, help=f"{text} (default: {default})"
        )
    arguments = parser.parse_args()
    if min(arguments.slow_rate, arguments.ramp, arguments.phase, arguments.timeout) < 1:
        parser.error("--slow-rate, --ramp, --phase and --timeout must be at least 1")
    if min(arguments.slice, arguments.pairs, arguments.distance_pairs) < 1 or not 0 < arguments.scale <= 10:
        parser.error("--slice and the pairs must be at least 1, and --scale above 0 and at most 10")
    if arguments.pairs_max is not None and arguments.pairs_max < arguments.pairs:
        parser.error("--pairs-max must be at least --pairs")
    return arguments


def internet_load(arguments: argparse.Namespace) -> Load:
    return Load(
        downloads=max(1, round(Load.downloads * arguments.scale)),
        uploads=max(1, round(Load.uploads * arguments.scale)),
        rate_bytes_per_s=arguments.slow_rate * 1000,
        ramp_seconds_max=arguments.ramp,
        probe_seconds=arguments.phase,
        timeout_seconds=arguments.timeout,
    )


def plan(
    arguments: argparse.Namespace,
) -> tuple[list[Row], list[System], list[type[Sites]], list[System], dict[str, Path], Results]:
    """Selects the rows, the internet systems, the mirrors and the aged systems, and checks programs and disk."""
    programs = {
        "hay": arguments.hay.resolve(),
        "weed": ROOT / ".cache/seaweedfs/bin/weed",
        "minio": ROOT / ".cache/minio/bin/minio",
        "garage": ROOT / ".cache/garage/bin/garage",
        "mc": ROOT / ".cache/mc/bin/mc",
        "rclone": ROOT / ".cache/rclone/bin/rclone",
        "rsync": Path("/usr/bin/rsync"),
        "nginx": Path(shutil.which("nginx") or "/usr/sbin/nginx"),
    }
    if arguments.baseline:
        programs["baseline"] = arguments.baseline.resolve()
    names = arguments.rows or [*SECTIONS, INTERNET, MIRROR, AGED]
    compared = programs.keys() & {"hay", "baseline"} if arguments.no_peers else set(programs)
    internet_systems = [each for each in INTERNET_SYSTEMS if INTERNET in names and each.program in compared]
    mirrors = [kind for kind in MIRRORS if MIRROR in names and compared.issuperset(kind.program_keys)]
    aged_systems = [each for each in AGED_SYSTEMS if AGED in names and each.program in compared]
    rows = [
        resolve(row, compared, arguments.scale)
        for row in ROWS
        if row.name in names or (arguments.large if row.is_large else row.section in names)
    ]
    if os.geteuid() != 0:
        for row in [row for row in rows if row.condition == "limited" and row.name not in names]:
            progress(f"Leaving out {row.name}, because only root can set its memory limit")
            rows.remove(row)
    if any(row.section == "mount" for row in rows) and (obstacle := fuse.obstacle()):
        if arguments.rows:
            raise BenchError(obstacle)
        progress(f"Leaving out the mounts, because {obstacle}")
        rows = [row for row in rows if row.section != "mount"]
    distributed = MINIO_CLUSTER.launcher, MINIO_CODED.launcher, MINIO_S3_MACHINES.launcher
    if any(side.system.launcher in distributed for row in rows for side in row.sides):
        try:
            network.provide_minio_host()
        except PermissionError:
            progress("Leaving out MinIO's cluster, because in a container it needs CAP_SYS_ADMIN")
            rows = [
                replace(
                    row, sides=tuple(side for side in row.sides if side.system.launcher not in distributed)
                )
                for row in rows
            ]
    systems = [side.system for row in rows for side in row.sides] + internet_systems + aged_systems
    mirror_programs = {key for kind in mirrors for key in kind.program_keys}
    for program in {system.program for system in systems} | mirror_programs:
        machine.version(program, programs[program])
    tools = [
        machine.version("postgres", postgres_programs() / "postgres"),
        machine.version("wrk", Path("wrk")),
    ]

    needed = max((disk_bytes_needed(row, arguments.pairs, arguments.slice) for row in rows), default=0)
    if internet_systems:
        load = internet_load(arguments)
        internet.require_unfinished_transfers(load)
        internet.raise_descriptor_limit(load)
        needed = max(needed, internet.disk_bytes_needed(load))
    if mirrors:
        needed = max(needed, mirror.disk_bytes_needed(mirror.scaled_sizes(arguments.scale)))
    if aged_systems:
        needed = max(needed, aged.disk_bytes_needed(aged.scaled_live_set(arguments.scale)))
    if (free := shutil.disk_usage(arguments.dir).free) < needed:
        raise BenchError(
            f"{arguments.dir} has {free / GIB:.0f} GiB free and needs {needed / GIB:.0f}; "
            "free space, set --dir, or lower --pairs"
        )
    setup = machine.describe(arguments.dir, tools, arguments.pairs, arguments.slice, arguments.scale)
    if setup.file_system == "tmpfs":
        raise BenchError(f"{arguments.dir} is in memory, where a sync costs nothing; set --dir to a disk")
    return rows, internet_systems, mirrors, aged_systems, programs, Results(setup, [])


def measure(arguments: argparse.Namespace) -> None:
    rows, internet_systems, mirrors, aged_systems, programs, results = plan(arguments)
    output = ROOT / "target/bench" / time.strftime("%Y%m%d-%H%M%S")
    output.mkdir(parents=True)
    progress(f"Results are saved in {output}")
    failures = []

    def fail(name: str, error: BenchError) -> None:
        """The remaining measurements are still worth having. They get new servers."""
        failures.append(f"{name}: {error}")
        progress(f"FAILED {failures[-1]}")
        runner.save_logs(output / f"{name}-logs")
        runner.keep_only([])

    def save() -> None:
        (output / "results.json").write_text(results.to_json())
        (output / "table.md").write_text(table.render_sections(results), encoding="utf-8")

    # The unprivileged servers must reach their directories.
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="hay-bench-", dir=arguments.dir.resolve()) as directory:
        os.chmod(directory, 0o755)
        runner = Runner(
            Path(directory),
            programs,
            arguments.pairs,
            arguments.slice,
            arguments.distance_pairs,
            arguments.pairs_max,
        )
        try:
            for index, row in enumerate(rows):
                try:
                    results.rows.append(runner.measure(row))
                except BenchError as error:
                    fail(row.name, error)
                save()
                runner.keep_only(rows[index + 1 :])
            measured = InternetResult(internet_load(arguments), [])
            for system in internet_systems:
                try:
                    measured.systems.append(runner.measure_internet(system, measured.load))
                    results = replace(results, internet=measured)
                except BenchError as error:
                    fail(INTERNET, error)
                save()
                runner.keep_only([])
            for kind in mirrors:
                try:
                    results.mirrors.append(runner.measure_mirror(kind, mirror.scaled_sizes(arguments.scale)))
                except BenchError as error:
                    fail(MIRROR, error)
                save()
                runner.keep_only([])
            for system in aged_systems:
                try:
                    results.aged.append(runner.measure_aged(system, arguments.scale))
                except BenchError as error:
                    fail(AGED, error)
                save()
                runner.keep_only([])
        finally:
            for number in STOP_SIGNALS:
                signal.signal(number, signal.SIG_IGN)
            try:
                runner.keep_only([])
            finally:
                report(results, arguments)
    if failures:
        raise BenchError("\n".join([f"these rows failed; the servers' logs are in {output}", *failures]))


def report(results: Results, arguments: argparse.Namespace) -> None:
    print(table.render_sections(results), end="")
    if not arguments.no_docs and not arguments.no_peers and results.setup.scale == 1:
        write_docs(results, needs_large=arguments.large)


def write_docs(results: Results, *, needs_large: bool) -> None:
    """Rewrites each section of the page whose rows have all been measured. It omits the older binary."""
    measured = {row.name: row.without(BASELINE.label) for row in results.rows}
    for section in SECTIONS:
        rows = [row for row in ROWS if row.section == section]
        needed = [row.name for row in rows if needs_large or not row.is_large]
        if missing := [name for name in needed if name not in measured]:
            progress(f"The {section} section is unchanged, because {missing[0]} was not measured")
            continue
        part = Results(results.setup, [measured[row.name] for row in rows if row.name in measured])
        write_section(section, table.render(part))
        if section == "s3" and mean_lead(part.rows):
            write_section(section, table.render_readme(part.rows), README)
    shown = results.internet.without(BASELINE.label) if results.internet else None
    expected = [system for system in INTERNET_SYSTEMS if system.label != BASELINE.label]
    if shown and len(shown.systems) == len(expected) and not shown.load.is_shortened:
        write_section(INTERNET, table.render_internet(results.setup, shown))
    else:
        progress(f"The {INTERNET} section is unchanged, because not every system was measured at full length")
    if len(results.mirrors) == len(MIRRORS):
        write_section(MIRROR, table.render_mirrors(results.setup, results.mirrors))
    else:
        progress(f"The {MIRROR} section is unchanged, because not every mirror was measured")
    aged_shown = [system for system in results.aged if system.label != BASELINE.label]
    if len(aged_shown) == sum(system.label != BASELINE.label for system in AGED_SYSTEMS):
        write_section(AGED, table.render_aged(results.setup, aged_shown))
    else:
        progress(f"The {AGED} section is unchanged, because not every system was measured")


def write_section(section: str, text: str, page: Path = PAGE) -> None:
    page.write_text(table.insert(page.read_text(encoding="utf-8"), section, text), encoding="utf-8")
    progress(f"Wrote the {section} section of {page.relative_to(ROOT)}")


def main() -> int:
    arguments = parse_arguments()
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    try:
        if arguments.report:
            results = merge([Results.from_json(file.read_text()) for file in arguments.report])
            report(results, arguments)
        else:
            measure(arguments)
    except (BenchError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        progress("Interrupted; the servers are stopped and their data is removed")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
