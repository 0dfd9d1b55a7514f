"""Alerts, supervised tasks, and nodes that start on a changed host or in the wrong cluster."""
