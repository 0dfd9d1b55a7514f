"""The commits of earlier releases, for scripts/build-old-release."""

PREVIOUS_RELEASE = "e72f1aa5"
