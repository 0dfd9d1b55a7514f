"""The code behind scripts/bench, scripts/bench-*, scripts/measure-* and scripts/soak-memory."""
