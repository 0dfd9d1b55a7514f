"""Small and full volumes."""
