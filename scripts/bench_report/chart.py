"""Draws the README's chart: one panel of bars for each workload on three nodes."""

from .results import CASES, Case, Results
from .tables import THREE_NODES, number

STORES = {"cluster": "Cairn"} | THREE_NODES
# Lengths in pixels.
MARGIN, PANEL_WIDTH, PANEL_HEIGHT, ROW_HEIGHT, LABEL_WIDTH, LONGEST_BAR = 16, 222, 120, 20, 72, 96
CAIRN_COLOR, PEER_COLOR = "#0b6b61", "#9aa5ab"


def panel(results: Results, case: Case, left: int, top: int) -> list[str]:
    rates = {server: results.rate(server, case) for server in STORES}
    shapes = [f'<text x="{left}" y="{top + 12}" font-weight="bold">{case.name()}, {case.unit()}</text>']
    for row, (server, rate) in enumerate(rates.items(), 1):
        x, y = left + LABEL_WIDTH, top + row * ROW_HEIGHT
        width = round(LONGEST_BAR * rate / max(rates.values()))
        color = PEER_COLOR if server in THREE_NODES else CAIRN_COLOR
        shapes += [
            f'<text x="{left}" y="{y + 12}">{STORES[server]}</text>',
            f'<rect x="{x}" y="{y}" width="{width}" height="15" fill="{color}"/>',
            f'<text x="{x + width + 4}" y="{y + 12}">{number(rate)}</text>',
        ]
    return shapes


def svg(results: Results) -> str:
    width, height = 2 * MARGIN + len(CASES) // 2 * PANEL_WIDTH, MARGIN + 2 * PANEL_HEIGHT
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
        ' font-family="sans-serif" font-size="12" fill="#1f2a2e" role="img">',
        "<title>Throughput on three nodes, with Cairn behind a separate gateway. Longer is faster.</title>",
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>',
    ]
    for position, case in enumerate(CASES):
        column, row = divmod(position, 2)
        lines += panel(results, case, MARGIN + column * PANEL_WIDTH, MARGIN + row * PANEL_HEIGHT)
    return "\n".join([*lines, "</svg>\n"])
