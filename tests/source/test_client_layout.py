"""The client tests are in the folders of their areas, and share code through the harness."""

import ast
import pathlib

TOP = pathlib.Path(__file__).resolve().parents[2]
CLIENTS = TOP / "tests/clients"


def imported_modules(file):
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module or ""
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def test_only_test_files_that_are_exempt_from_lint_are_imported():
    """Those files are frozen, so their helpers cannot move to the harness."""
    exempt = {TOP / name for name in (TOP / "scripts/lint.d/excluded.txt").read_text().splitlines()}
    tests = set(CLIENTS.rglob("test_*.py")) - exempt
    modules = {".".join(file.relative_to(CLIENTS).with_suffix("").parts) for file in tests}
    assert modules
    imports = [(file, module) for file in CLIENTS.rglob("*.py") for module in imported_modules(file)]
    assert [f"{file} imports {module}" for file, module in imports if module in modules] == []


def test_every_client_test_is_in_a_package():
    folders = {file.parent for file in CLIENTS.rglob("test_*.py")} - {CLIENTS}
    assert folders
    assert [folder for folder in folders if not (folder / "__init__.py").exists()] == []
    # CONTRIBUTING.md documents the path of this one, which is also a script.
    assert [file.name for file in CLIENTS.glob("test_*.py")] == ["test_openapi.py"]
