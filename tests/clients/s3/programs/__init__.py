"""The README's examples, and S3 command-line programs."""
