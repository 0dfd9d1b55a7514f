"""Formats numbers and Markdown tables."""

FAILED, UNKNOWN = "failed", "unknown"


def number(value: float | None) -> str:
    """Formats a number with two significant digits, or as a whole number if it has more."""
    if value is None:
        return UNKNOWN
    return f"{value:,.0f}" if value >= 9.95 else f"{value:.1f}" if value >= 0.995 else f"{value:.2g}"


def table(heading: list[str], rows: list[list[str]]) -> str:
    """Fills short rows with empty cells."""
    lines = [heading, ["---", *["---:"] * (len(heading) - 1)], *rows]
    return "".join(f"| {' | '.join(row + [''] * (len(heading) - len(row)))} |\n" for row in lines)
