"""Import from other stores, and MinIO's tools and applications."""
