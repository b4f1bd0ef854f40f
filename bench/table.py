"""Formats results as Markdown."""

import textwrap

from .errors import BenchError
from .results import Results, RowResult, SideResult
from .rows import GIB, MIB

RATIO_SUFFIXES = {"throughput": "", "cpu": " (CPU)", "p99": " (p99)", "coding": ""}


def throughput(row: RowResult, side: SideResult) -> str:
    if row.size_bytes >= MIB:
        return f"{side.rate * row.size_bytes / MIB:,.0f} MiB/s"
    return f"{side.rate:,.0f}/s"


def cpu(side: SideResult) -> str:
    return f"{side.cpu_us:,.0f} µs" if side.cpu_us < 10_000 else f"{side.cpu_us / 1000:,.1f} ms"


def _comparison(row: RowResult, peer: SideResult) -> list[str]:
    ratio = f"{row.ratio(peer):.2f}" + RATIO_SUFFIXES[row.metric]
    if peer.required is None:
        return [ratio, ""]
    bound = f"{'≥' if row.metric == 'throughput' else '≤'} {peer.required:g}"
    return (
        [ratio, f"{bound}, met"]
        if row.meets(peer, peer.required)
        else [f"**{ratio}**", f"{bound}, **missed**"]
    )


def render(results: Results) -> str:
    lines = [
        "| Work | System | Throughput | p99 | CPU per request | Ratio | Required |",
        "|---|---|--:|--:|--:|--:|---|",
    ]
    for row in results.rows:
        for index, side in enumerate(row.sides):
            cells = [
                "" if index else row.title,
                side.label,
                throughput(row, side),
                f"{side.p99_us / 1000:,.1f} ms" if side.p99_us else "",
                # The CPU time of such a row is mostly that of the other clients' requests.
                "" if row.metric == "p99" else cpu(side),
            ]
            if row.metric == "coding":
                cells[3:] = ["", f"{row.size_bytes / MIB / side.cpu_us * 1e6:,.0f} MiB per CPU second"]
            cells += _comparison(row, side) if index else ["", ""]
            lines.append(f"| {' | '.join(cells)} |")
    setup = results.setup
    is_timed = any(side.p99_us for row in results.rows for side in row.sides)
    slices = f"{setup.pairs} of {setup.slice_seconds} s" if is_timed else str(setup.pairs)
    versions = dict.fromkeys([side.version for row in results.rows for side in row.sides] + setup.tools)
    caption = (
        f"{setup.cpu_model}, {setup.cores} cores, {setup.memory_bytes / GIB:.0f} GiB of memory, Linux {setup.kernel}, "
        f"{setup.file_system}. Slices per system: {slices}. "
        f"Versions: {', '.join(versions)}."
    )
    return "\n".join([*lines, "", textwrap.fill(caption, 110, break_on_hyphens=False)]) + "\n"


def insert(page: str, section: str, text: str) -> str:
    """Replaces the text between the markers of a section of the page."""
    begin, end = (f"<!-- make bench {section}: {word} -->" for word in ("begin", "end"))
    before, has_begin, rest = page.partition(begin)
    _, has_end, after = rest.partition(end)
    if not has_begin or not has_end:
        raise BenchError(f"the benchmarks page lacks the lines {begin} and {end}; add them")
    return f"{before}{begin}\n\n{text}\n{end}{after}"
