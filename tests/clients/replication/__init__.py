"""Replication and failover."""
