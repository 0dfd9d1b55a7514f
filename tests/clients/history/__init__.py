"""Snapshots, rewind and forks."""
