"""The commits of earlier releases, for scripts/build-old-release."""

PREVIOUS_RELEASE = "ca6c5ad4"
