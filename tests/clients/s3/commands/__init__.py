"""The client and admin commands of `cairn`."""
