"""The tests of no other area, by subject."""
