"""Identities, policies, ACLs and temporary credentials."""
