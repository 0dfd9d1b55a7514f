"""Turns the results of scripts/bench into the tables and the chart of scripts/bench-report."""
