"""Fixtures and helpers that the client tests share. `conftest.py` has the servers that most tests use."""

import pkgutil

import pytest

# pytest shows the values in a failed assertion only for test files and registered modules.
pytest.register_assert_rewrite(*(module.name for module in pkgutil.iter_modules(__path__, f"{__name__}.")))
