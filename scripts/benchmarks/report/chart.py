"""Draws the README's chart: one panel of bars for each workload on three nodes."""

from typing import NamedTuple

from benchmarks.common.rounds import Cell, request_name

from .plan import CELLS, CODED, COPIES, DELAYS, TLS, delayed, without_cache
from .results import Results, unit
from .tables import outcome


class Panel(NamedTuple):
    stores: dict[str, str]
    cell: Cell
    prefix: str = ""


def undelayed_panels(stores: dict[str, str]) -> list[Panel]:
    return [*(Panel(stores, cell) for cell in CELLS), Panel(without_cache(stores), CELLS[-1], "Uncached ")]


# Each group has equal redundancy, and a row of panels.
GROUPS = {
    "Erasure coding, 4+2": undelayed_panels(CODED),
    "Erasure coding, 4+2, with TLS everywhere": undelayed_panels(TLS),
    "Three copies": undelayed_panels(COPIES),
} | {
    f"Erasure coding, 4+2, with a round trip of {delay} ms between nodes": [
        Panel(dict(zip(delayed(delay), CODED.values(), strict=True)), cell) for cell in cells if cell.connections > 1
    ]
    for delay, cells in DELAYS.items()
}
# Lengths in pixels.
MARGIN, PANEL_WIDTH, ROW_HEIGHT, LABEL_WIDTH, LONGEST_BAR = 16, 200, 20, 72, 76
CAIRN_COLOR, PEER_COLOR = "#0b6b61", "#9aa5ab"


def draw_panel(results: Results, panel: Panel, left: int, top: int) -> list[str]:
    stores, cell, prefix = panel
    rates = {server: results.rate(server, cell) for server in stores}
    shapes = [f'<text x="{left}" y="{top + 12}">{prefix}{request_name(cell.workload, cell.size)}, {unit(cell)}</text>']
    for row, (server, rate) in enumerate(rates.items(), 1):
        x, y = left + LABEL_WIDTH, top + row * ROW_HEIGHT
        width = round(LONGEST_BAR * rate / max(filter(None, rates.values()))) if rate else 0
        color = CAIRN_COLOR if row == 1 else PEER_COLOR
        shapes += [
            f'<text x="{left}" y="{y + 12}">{stores[server].partition(",")[0]}</text>',
            f'<rect x="{x}" y="{y}" width="{width}" height="15" fill="{color}"/>',
            f'<text x="{x + width + 4}" y="{y + 12}">{outcome(rate)}</text>',
        ]
    return shapes


def svg(results: Results) -> str:
    shapes, height = [], MARGIN
    for title, panels in GROUPS.items():
        shapes.append(f'<text x="{MARGIN}" y="{height + 12}" font-weight="bold">{title}</text>')
        for column, panel in enumerate(panels):
            shapes += draw_panel(results, panel, MARGIN + column * PANEL_WIDTH, height + ROW_HEIGHT)
        height += (len(panels[0].stores) + 2) * ROW_HEIGHT + MARGIN
    width = 2 * MARGIN + max(map(len, GROUPS.values())) * PANEL_WIDTH
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
        ' font-family="sans-serif" font-size="12" fill="#1f2a2e" role="img">',
        "<title>Throughput on three nodes. Longer is faster.</title>",
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>',
    ]
    return "\n".join([*lines, *shapes, "</svg>\n"])
