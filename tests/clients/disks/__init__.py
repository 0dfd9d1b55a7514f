"""Data directories, erasure coding, storage rules, and limits of memory and of the host."""
