"""Brokers, key services, LDAP and third-party clients."""
