"""The test runner, its installers, and the tests' coverage of the command line."""
