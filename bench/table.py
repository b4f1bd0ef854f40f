"""Formats results as Markdown."""

import textwrap
from operator import attrgetter

from . import aged_results, internet_table, mirror_results
from .aged_results import AgedResult
from .errors import BenchError
from .internet_results import InternetResult
from .mirror_results import MirrorResult
from .results import Results, RowResult, Setup, SideResult, mean_lead
from .rows import BASELINE, GIB, KIB, MIB, ROCKSDB, ROWS, SECTIONS

_SECTION_OF_ROW = {row.name: row.section for row in ROWS}
_README_ROWS = {
    "s3-machines-get-4k",
    "s3-machines-put-4k-c18",
    "s3-machines-get-16m",
    "s3-machines-put-16m-c3",
}


def throughput(row: RowResult, side: SideResult) -> str:
    if row.size_bytes >= MIB:
        return f"{side.rate * row.size_bytes / MIB:,.0f} MiB/s"
    return f"{side.rate:,.0f}/s"


def _microseconds(figure_us: float) -> str:
    return f"{figure_us:,.0f} µs" if figure_us < 10_000 else f"{figure_us / 1000:,.1f} ms"


def cpu(side: SideResult) -> str:
    return _microseconds(side.cpu_us)


def _time(side: SideResult) -> str:
    """A command's time, and the bytes that it moved or else the server's CPU time."""
    if side.wire_bytes >= MIB:
        cost = f"{side.wire_bytes / MIB:,.1f} MiB"
    elif side.wire_bytes:
        cost = f"{side.wire_bytes / KIB:,.0f} KiB"
    else:
        cost = f"CPU {side.cpu_us / 1e6:.2f} s"
    return f"{side.seconds:.2f} s, {cost}"


def _own_tail(row: RowResult) -> str:
    """The column is headed "p99", so only a maximum needs its label."""
    own = row.sides[0]
    return str(row.tail(own)).removeprefix("p99 ") if own.has_latency else ""


def _own_cpu(row: RowResult) -> str:
    if row.metric == "coding":
        return f"{row.size_bytes / MIB / row.sides[0].cpu_us * 1e6:,.0f} MiB per CPU second"
    # The CPU time of a p99 row is mostly that of the other clients' requests.
    return "" if row.metric == "p99" else cpu(row.sides[0])


def _ratio(row: RowResult, peer: SideResult) -> str:
    mark = "" if row.agrees(peer) else "≈"
    return f"{mark}{row.ratio(peer):.2f}"


def _comparison(row: RowResult, peer: SideResult) -> str:
    """The peer's figure and the ratio, in bold if the peer is ahead. A lead in latency alone is added."""
    own_tail, tail = row.tail(row.sides[0]), row.tail(peer)
    figures = {"cpu": f"CPU {cpu(peer)}", "p99": str(tail), "time": _time(peer)}
    figure = figures.get(row.metric, throughput(row, peer))
    ratio = f"({_ratio(row, peer)})"
    # The section "server" has the figures of one server on RocksDB, and the page gives each figure once.
    is_repeated = peer.label == ROCKSDB.label
    cell = ratio if is_repeated else f"{figure} {ratio}"
    if row.is_behind(peer):
        return f"**{cell}**"
    if (
        row.metric == "throughput"
        and tail.kind == own_tail.kind
        and 0 < tail.latency_us < own_tail.latency_us
    ):
        return f"{cell}, **{tail}**"
    return cell


def _feature_cells(row: RowResult) -> dict[str, str]:
    own, *references = row.without(BASELINE.label).sides
    cells = {"Work": row.title, own.label: f"{own.seconds:.3f} s"}
    for reference in references:
        cells["Reference"] = reference.label
        cells["Its time"] = f"{reference.seconds:.3f} s"
        cells["Ratio"] = _ratio(row, reference)
    return cells


def _cells(row: RowResult) -> dict[str, str]:
    if _SECTION_OF_ROW.get(row.name) == "features":
        return _feature_cells(row)
    own, *peers = row.sides
    if row.metric == "time":
        cells = {"Work": row.title, own.label: _time(own)}
    else:
        cells = {
            "Work": row.title,
            own.label: throughput(row, own),
            "p99": _own_tail(row),
            "CPU": _own_cpu(row),
        }
    if own.local_share is not None:
        cells["Local reads"] = f"{own.local_share:.0%}"
    cells |= {peer.label: _comparison(row, peer) for peer in peers}
    if _SECTION_OF_ROW.get(row.name) == "s3" and row.lead:
        cells["Ratio to the fastest peer"] = f"{row.lead:.2f}"
    return cells


def _lines(rows: list[dict[str, str]]) -> list[str]:
    """Each row has its cells by column. Empty columns are left out."""
    names = dict.fromkeys(name for row in rows for name in row)
    columns = [name for name in names if any(row.get(name) for row in rows)]
    lines = [f"| {' | '.join(columns)} |", "|---|" + "--:|" * (len(columns) - 1)]
    return lines + [f"| {' | '.join(row.get(name, '') for name in columns)} |" for row in rows]


def render(results: Results) -> str:
    """One line for each row and one column for each system."""
    lines = _lines([_cells(row) for row in results.rows])
    is_s3 = all(_SECTION_OF_ROW.get(row.name) == "s3" for row in results.rows)
    if is_s3 and (lead := mean_lead(results.rows)):
        lines += ["", f"Geometric mean of the ratios to each row's fastest peer: **{lead:.2f}**."]
    setup = results.setup
    is_timed = any(side.has_latency for row in results.rows for side in row.sides)
    counts = {row.pairs for row in results.rows}
    pairs = f"{min(counts)} to {max(counts)}" if len(counts) > 1 else str(min(counts))
    slices = f"{pairs} of {setup.slice_seconds} s" if is_timed else pairs
    # The commit, in parentheses, stays in results.json.
    systems = [side.version.partition(" (")[0] for row in results.rows for side in row.sides]
    is_used = {"wrk": is_timed, "PostgreSQL": any("postgres" in row.name for row in results.rows)}
    versions = dict.fromkeys(systems + [tool for tool in setup.tools if is_used.get(tool.split()[0], True)])
    details = f"Slices: {slices}. {', '.join(versions)}."
    imbalances = [side.imbalance for row in results.rows for side in row.sides if side.imbalance is not None]
    if imbalances:
        details += f" The busiest machine received at most {max(imbalances):.0%} more requests than the mean."
    return _with_caption(lines, setup, details)


def render_readme(rows: list[RowResult]) -> str:
    """A few rows of the section "s3", and the mean of all. Each peer's column names its version."""
    table = []
    for row in (row for row in rows if row.name in _README_ROWS):
        own, *peers = row.sides
        cells = {"S3 request": row.title.partition(",")[0], own.label: throughput(row, own)}
        for peer in peers:
            figure = throughput(row, peer)
            cells[peer.version] = f"**{figure}**" if row.is_behind(peer) else figure
        table.append(cells | {"Ratio to the fastest peer": f"{row.lead:.2f}"})
    mean = {
        "S3 request": f"Geometric mean of {len(rows)} kinds",
        "Ratio to the fastest peer": f"{mean_lead(rows):.2f}",
    }
    return "\n".join(_lines([*table, mean])) + "\n"


def _baseline_cells(row: RowResult, baseline: SideResult) -> dict[str, str]:
    cells = {"Baseline → new": row.title, "Throughput": f"{row.ratio_of(attrgetter('rate'), baseline):.2f}×"}
    for column, name in ("CPU", "cpu_us"), ("CPU of the leading filer's machine", "leader_cpu_us"):
        figure = attrgetter(name)
        if (ratio := row.ratio_of(figure, baseline)) is not None:
            old, new = (_microseconds(side.median_of(figure)) for side in (baseline, row.sides[0]))
            cells[column] = f"{old} → {new} ({ratio:.2f}×)"
    return cells


def render_internet(setup: Setup, result: InternetResult) -> str:
    columns = [internet_table.cells(system) for system in result.systems]
    lines = _by_system("Idle → under load", [system.label for system in result.systems], columns)
    load = result.load
    versions = ", ".join(system.version.partition(" (")[0] for system in result.systems)
    details = (
        f"{load.downloads:,} downloads and {load.uploads:,} uploads at {load.rate_bytes_per_s / 1000:g} kB/s. "
        f"Phases of {load.probe_seconds} s; a request fails after {load.timeout_seconds} s. {versions}."
    )
    return _with_caption(lines, setup, details)


def render_mirrors(setup: Setup, mirrors: list[MirrorResult]) -> str:
    columns = [mirror_results.cells(mirror) for mirror in mirrors]
    lines = _by_system("Work", [mirror.label for mirror in mirrors], columns)
    versions = ", ".join(mirror.version.partition(" (")[0] for mirror in mirrors)
    return _with_caption(lines, setup, f"One run. {versions}.")


def render_aged(setup: Setup, systems: list[AgedResult]) -> str:
    columns = [aged_results.cells(system) for system in systems]
    lines = _by_system("Young → aged", [system.label for system in systems], columns)
    versions = ", ".join(system.version.partition(" (")[0] for system in systems)
    live = f"{systems[0].live.size_bytes / MIB:,.0f} MiB of live data"
    return _with_caption(lines, setup, f"One run of {aged_results.ROUNDS} rounds over {live}. {versions}.")


def _by_system(heading: str, labels: list[str], columns: list[dict[str, str]]) -> list[str]:
    lines = [f"| {heading} | {' | '.join(labels)} |", "|---|" + "--:|" * len(labels)]
    lines += [f"| {title} | {' | '.join(column[title] for column in columns)} |" for title in columns[0]]
    return lines


def _with_caption(lines: list[str], setup: Setup, details: str) -> str:
    caption = (
        f"{setup.cpu_model}, {setup.cores} cores, {setup.memory_bytes / GIB:.0f} GiB, Linux {setup.kernel}, "
        f"{setup.file_system}. {details}"
    )
    return "\n".join([*lines, "", textwrap.fill(caption, 110, break_on_hyphens=False)]) + "\n"


def render_sections(results: Results) -> str:
    """One table for each section, because the sections compare different systems."""
    parts = ([row for row in results.rows if _SECTION_OF_ROW[row.name] == section] for section in SECTIONS)
    tables = [render(Results(results.setup, rows)) for rows in parts if rows]
    if compared := [
        _baseline_cells(row, side)
        for row in results.rows
        for side in row.sides
        if side.label == BASELINE.label
    ]:
        tables.append("\n".join(_lines(compared)) + "\n")
    if results.internet:
        tables.append(render_internet(results.setup, results.internet))
    if results.mirrors:
        tables.append(render_mirrors(results.setup, results.mirrors))
    if results.aged:
        tables.append(render_aged(results.setup, results.aged))
    return "\n".join(tables)


def insert(page: str, section: str, text: str) -> str:
    """Replaces the text between the markers of a section of the page."""
    begin, end = (f"<!-- make bench {section}: {word} -->" for word in ("begin", "end"))
    before, has_begin, rest = page.partition(begin)
    _, has_end, after = rest.partition(end)
    if not has_begin or not has_end:
        raise BenchError(f"the page lacks the lines {begin} and {end}; add them")
    return f"{before}{begin}\n\n{text}\n{end}{after}"
