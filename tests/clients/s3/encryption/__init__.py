"""Server-side encryption and the master key."""
