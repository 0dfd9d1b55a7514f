"""Draws the README's chart: one panel of bars for each workload on three nodes, without Cairn's chunk cache."""

from benchmarks.common.rounds import Cell, request_name

from .plan import CELLS, CODED, COPIES, DELAYS, delayed
from .results import Results, unit
from .tables import outcome

# Each group has equal redundancy, and a row of panels.
GROUPS = {"Erasure coding, 4+2": (CODED, CELLS), "Three copies": (COPIES, CELLS)} | {
    f"Erasure coding, 4+2, with a round trip of {delay} ms between nodes": (
        dict(zip(delayed(delay), CODED.values(), strict=True)),
        [cell for cell in cells if cell.connections > 1],
    )
    for delay, cells in DELAYS.items()
}
# Lengths in pixels.
MARGIN, PANEL_WIDTH, ROW_HEIGHT, LABEL_WIDTH, LONGEST_BAR = 16, 222, 20, 72, 96
CAIRN_COLOR, PEER_COLOR = "#0b6b61", "#9aa5ab"


def panel(results: Results, stores: dict[str, str], cell: Cell, left: int, top: int) -> list[str]:
    rates = {server: results.rate(server, cell) for server in stores}
    shapes = [f'<text x="{left}" y="{top + 12}">{request_name(cell.workload, cell.size)}, {unit(cell)}</text>']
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
    for title, (stores, cells) in GROUPS.items():
        shapes.append(f'<text x="{MARGIN}" y="{height + 12}" font-weight="bold">{title}</text>')
        for column, cell in enumerate(cells):
            shapes += panel(results, stores, cell, MARGIN + column * PANEL_WIDTH, height + ROW_HEIGHT)
        height += (len(stores) + 2) * ROW_HEIGHT + MARGIN
    width = 2 * MARGIN + max(len(cells) for _, cells in GROUPS.values()) * PANEL_WIDTH
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
        ' font-family="sans-serif" font-size="12" fill="#1f2a2e" role="img">',
        "<title>Throughput on three nodes, with Cairn behind a gateway without a cache. Longer is faster.</title>",
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>',
    ]
    return "\n".join([*lines, *shapes, "</svg>\n"])
