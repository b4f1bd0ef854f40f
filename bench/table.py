"""Formats results as Markdown."""

import textwrap

from . import aged_results, internet_table, mirror_results
from .aged_results import AgedResult
from .errors import BenchError
from .internet_results import InternetResult
from .mirror_results import MirrorResult
from .results import Results, RowResult, Setup, SideResult, mean_lead
from .rows import GIB, KIB, MIB, ROWS, SECTIONS

_SECTION_OF_ROW = {row.name: row.section for row in ROWS}


def throughput(row: RowResult, side: SideResult) -> str:
    if row.size_bytes >= MIB:
        return f"{side.rate * row.size_bytes / MIB:,.0f} MiB/s"
    return f"{side.rate:,.0f}/s"


def cpu(side: SideResult) -> str:
    return f"{side.cpu_us:,.0f} µs" if side.cpu_us < 10_000 else f"{side.cpu_us / 1000:,.1f} ms"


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


def _comparison(row: RowResult, peer: SideResult) -> str:
    """The peer's figure and the ratio, in bold if the peer is ahead. A lead in latency alone is added."""
    own_tail, tail = row.tail(row.sides[0]), row.tail(peer)
    figures = {"cpu": f"CPU {cpu(peer)}", "p99": str(tail), "time": _time(peer)}
    figure = figures.get(row.metric, throughput(row, peer))
    mark = "" if row.agrees(peer) else "≈"
    cell = f"{figure} ({mark}{row.ratio(peer):.2f})"
    if row.is_behind(peer):
        return f"**{cell}**"
    if (
        row.metric == "throughput"
        and tail.kind == own_tail.kind
        and 0 < tail.latency_us < own_tail.latency_us
    ):
        return f"{cell}, **{tail}**"
    return cell


def _cells(row: RowResult) -> dict[str, str]:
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
    return cells | {peer.label: _comparison(row, peer) for peer in peers}


def render(results: Results) -> str:
    """One line for each row and one column for each system. Empty columns are left out."""
    rows = [_cells(row) for row in results.rows]
    names = dict.fromkeys(name for row in rows for name in row)
    columns = [name for name in names if any(row.get(name) for row in rows)]
    lines = [f"| {' | '.join(columns)} |", "|---|" + "--:|" * (len(columns) - 1)]
    lines += [f"| {' | '.join(row.get(name, '') for name in columns)} |" for row in rows]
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
        raise BenchError(f"the benchmarks page lacks the lines {begin} and {end}; add them")
    return f"{before}{begin}\n\n{text}\n{end}{after}"
