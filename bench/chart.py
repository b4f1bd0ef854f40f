"""Draws results as SVG: bars with one scale for each row, or a cluster's ratios against the file size."""

import math
from html import escape

from . import table
from .results import Results, RowResult
from .rows import MINIO_CLUSTER, SEAWEEDFS_CLUSTER, size_name

WIDTH = 720
MARGIN = 20
BARS_LEFT = 210
BAR_WIDTH_MAX = 400
LINE_HEIGHT = 22
PLOT_LEFT, PLOT_RIGHT, PLOT_TOP, PLOT_BOTTOM = 70, 550, 60, 340

# The background is opaque, because a page's theme can differ from the browser's.
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 } .note { fill: #59636e; font-weight: 400 }
.page { fill: #ffffff } .own { fill: #0969da } .peer { fill: #9aa4af }
line { stroke: #9aa4af; stroke-opacity: .4 } .equal { stroke-opacity: 1 }
polyline { fill: none; stroke-width: 2 } .PUT { stroke-dasharray: 6 4 }
.SeaweedFS { stroke: #2f81f7 } .MinIO { stroke: #d4760a }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .note { fill: #9198a1 }
  .page { fill: #0d1117 } .own { fill: #4493f8 } .peer { fill: #656c76 }
}
"""


def _bars(row: RowResult, top: int) -> list[str]:
    is_cpu = row.metric == "cpu"
    note = "CPU per request, lower is better" if is_cpu else "throughput"
    shapes = [
        f'<text class="title" x="{MARGIN}" y="{top + 14}">{escape(row.title)}<tspan class="note" dx="10">{note}</tspan></text>'
    ]
    values = [side.cpu_us if is_cpu else side.rate for side in row.sides]
    for index, (side, value) in enumerate(zip(row.sides, values, strict=True)):
        y, width = top + (index + 1) * LINE_HEIGHT, round(BAR_WIDTH_MAX * value / (max(values) or 1))
        figure = table.cpu(side) if is_cpu else table.throughput(row, side)
        shapes += [
            f'<text x="{BARS_LEFT - 10}" y="{y + 13}" text-anchor="end">{escape(side.label)}</text>',
            f'<rect class="{"peer" if index else "own"}" x="{BARS_LEFT}" y="{y}" width="{width}" height="17" rx="2"/>',
            f'<text x="{BARS_LEFT + width + 8}" y="{y + 13}">{figure}</text>',
        ]
    return shapes


def render(results: Results) -> str:
    shapes, top = [], MARGIN
    for row in results.rows:
        shapes += _bars(row, top)
        top += (len(row.sides) + 1) * LINE_HEIGHT + 14
    return _document("Haystore compared with other systems", shapes, top)


def render_ratios(results: Results) -> str:
    """One line for each method and peer. Both axes are logarithmic."""
    lines: dict[tuple[str, str], dict[int, float]] = {}
    for method in ("GET", "PUT"):
        for row in (row for row in results.rows if row.name.startswith(f"cluster-{method.lower()}-")):
            for peer in row.sides:
                if peer.label in (SEAWEEDFS_CLUSTER.label, MINIO_CLUSTER.label):
                    lines.setdefault((peer.label, method), {})[row.size_bytes] = row.ratio(peer)
    sizes = sorted({size for line in lines.values() for size in line})
    powers = [0, *(math.log2(ratio) for line in lines.values() for ratio in line.values())]
    lowest, highest = math.ceil(min(powers)) - 1, math.floor(max(powers)) + 1

    def x(size: int) -> int:
        fraction = math.log(size / sizes[0]) / (math.log(sizes[-1] / sizes[0]) or 1)
        return round(PLOT_LEFT + fraction * (PLOT_RIGHT - PLOT_LEFT))

    def y(ratio: float) -> int:
        return round(
            PLOT_BOTTOM - (math.log2(ratio) - lowest) / (highest - lowest) * (PLOT_BOTTOM - PLOT_TOP)
        )

    title = "A Haystore cluster's throughput, as a multiple of each peer's"
    shapes = [f'<text class="title" x="{MARGIN}" y="{MARGIN + 14}">{title}</text>']
    for ratio in (2.0**power for power in range(lowest, highest + 1)):
        shapes += [
            f'<line class="{"equal" if ratio == 1 else ""}" x1="{PLOT_LEFT}" x2="{PLOT_RIGHT}" y1="{y(ratio)}" y2="{y(ratio)}"/>',
            f'<text x="{PLOT_LEFT - 10}" y="{y(ratio) + 4}" text-anchor="end">{ratio:g}</text>',
        ]
    for size in sizes:
        shapes += [
            f'<text x="{x(size)}" y="{PLOT_BOTTOM + 22}" text-anchor="middle">{size_name(size)}</text>'
        ]
    for index, ((label, method), line) in enumerate(lines.items()):
        points = " ".join(f"{x(size)},{y(ratio)}" for size, ratio in line.items())
        left, top = PLOT_RIGHT + 15, PLOT_TOP + index * LINE_HEIGHT
        shapes += [
            f'<polyline class="{label} {method}" points="{points}"/>',
            f'<polyline class="{label} {method}" points="{left},{top} {left + 26},{top}"/>',
            f'<text x="{left + 32}" y="{top + 4}">{label}, {method}</text>',
        ]
    return _document(title, shapes, PLOT_BOTTOM + 2 * MARGIN)


def _document(title: str, shapes: list[str], height: int) -> str:
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
            f"<title>{title}</title>",
            f"<style>{STYLE}</style>",
            f'<rect class="page" width="{WIDTH}" height="{height}" rx="6"/>',
            *shapes,
            "</svg>\n",
        ]
    )
