"""HTTP, signatures, limits and malformed requests."""
