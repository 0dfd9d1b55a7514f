"""Starting, configuring and monitoring a server, and its TLS certificates."""
