"""Data fixtures, rolling upgrades, and comparisons with the previous release."""
