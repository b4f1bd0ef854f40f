"""Draws results as an SVG bar chart, with one scale for each row."""

from html import escape

from . import table
from .results import Results, RowResult

WIDTH = 720
MARGIN = 20
BARS_LEFT = 210
BAR_WIDTH_MAX = 400
LINE_HEIGHT = 22

# The background is opaque, because a page's theme can differ from the browser's.
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 } .note { fill: #59636e; font-weight: 400 }
.page { fill: #ffffff } .own { fill: #0969da } .peer { fill: #9aa4af }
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
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{top}" viewBox="0 0 {WIDTH} {top}" role="img">',
            "<title>Haystore compared with other systems</title>",
            f"<style>{STYLE}</style>",
            f'<rect class="page" width="{WIDTH}" height="{top}" rx="6"/>',
            *shapes,
            "</svg>\n",
        ]
    )
