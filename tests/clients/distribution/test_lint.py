"""Runs scripts/lint in temporary Git repositories. Needs the tools of scripts/install-lint-dependencies."""

import os
import pathlib
import shutil
import subprocess

import pytest

pytestmark = pytest.mark.full

SCRIPTS = pathlib.Path(__file__).resolve().parents[3] / "scripts"
PYTHON = "#!/usr/bin/env python3\n"
UNUSED_IMPORT = "import os\n"
UNTYPED = "def double(number):\n    return 2 * number\n"
UNQUOTED = "#!/bin/sh\nrm $1\n"
UNDEFINED = "missing();\n"


@pytest.fixture
def repository(tmp_path):
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    return tmp_path


def lint(repository, files, script=SCRIPTS / "lint", **environment):
    for name, text in files.items():
        (repository / name).parent.mkdir(parents=True, exist_ok=True)
        (repository / name).write_text(text)
    return subprocess.run([script], cwd=repository, env=os.environ | environment, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("name", "text", "check", "finding"),
    [
        ("tests/new.py", UNUSED_IMPORT, "ruff check", "F401"),
        ("tests/new", PYTHON + "number=1\n", "ruff format", "+number = 1"),
        ("scripts/new", PYTHON + UNTYPED, "mypy", "no-untyped-def"),
        ("scripts/new", UNQUOTED, "shellcheck", "SC2086"),
        ("scripts/new", "#!/usr/bin/env node\n" + UNDEFINED, "eslint", "no-undef"),
        ("gateway/console/src/assets/new.js", "process.exit();\n", "eslint", "no-undef"),
    ],
    ids=["ruff-check", "ruff-format", "mypy", "shellcheck", "eslint-script", "eslint-console"],
)
def test_a_bad_new_file_is_rejected(repository, name, text, check, finding):
    result = lint(repository, {name: text})
    assert result.returncode == 1
    assert result.stderr.endswith(f"lint: failed: {check}\n")
    assert finding in result.stdout


def test_good_new_files_pass(repository):
    files = {
        "scripts/new": PYTHON + "print(1)\n",
        "docker/new": PYTHON + "print(2)\n",
        "tests/untyped.py": UNTYPED,
        "scripts/new.sh": '#!/bin/sh\nrm "$1"\n',
        "gateway/console/src/assets/new.js": "export const title = document.title;\n",
    }
    result = lint(repository, files)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "3 python, 1 shell, 1 javascript" in result.stdout


def test_tracked_files_are_linted_unless_deleted(repository):
    (repository / "bad.sh").write_text(UNQUOTED)
    subprocess.run(["git", "add", "bad.sh"], cwd=repository, check=True)
    assert "SC2086" in lint(repository, {}).stdout
    (repository / "bad.sh").unlink()
    assert lint(repository, {}).returncode == 0


def test_excluded_and_ignored_files_are_left_alone(repository):
    files = {
        "scripts/bench": PYTHON + UNUSED_IMPORT + UNTYPED,
        "scripts/make-deb": UNQUOTED,
        "gateway/src/console/assets/console.js": UNDEFINED,
        "ignored.py": UNUSED_IMPORT,
        ".gitignore": "ignored.py\n",
    }
    result = lint(repository, files)
    assert result.returncode == 0, result.stdout + result.stderr
    assert {name: (repository / name).read_text() for name in files} == files


def test_the_exclusion_list_cannot_grow(repository):
    script = shutil.copy(SCRIPTS / "lint", repository)
    longer = (SCRIPTS / "lint.d/excluded.txt").read_text() + "new.sh\n"
    result = lint(repository, {"lint.d/excluded.txt": longer, "new.sh": UNQUOTED}, script)
    assert result.returncode == 1
    assert "the exclusion list is fixed" in result.stderr


def test_a_missing_tool_is_a_failure(repository):
    result = lint(repository, {}, VENV=str(repository / "absent"))
    assert result.returncode == 1
    assert "Run scripts/install-lint-dependencies" in result.stderr


@pytest.mark.parametrize(
    ("manifest", "patterns", "finding"),
    [
        ("", 'used = { fast = "used::fast" }', None),
        ("spare.workspace = true", 'used = { fast = "used::fast" }', "Cargo.toml: spare is not used"),
        ("", "", "add a pattern for the use of used's feature fast"),
        ("", 'used = { fast = "used::other" }', "used's feature fast is not used"),
        ("", 'used = { fast = "used::fast", gone = "" }', "used's feature gone is not enabled"),
    ],
)
def test_an_unused_dependency_or_feature_is_found(repository, manifest, patterns, finding):
    workspace = '[workspace]\nmembers = []\ndependencies = { used = { features = ["fast"] } }\n'
    files = {
        "Cargo.toml": f'{workspace}[package]\nname = "own"\n[dependencies]\nused.workspace = true\n{manifest}\n',
        "src/main.rs": "// spare::run();\nfn main() { used::fast(); }\n",
        "scripts/lint.d/features.toml": patterns,
    }
    result = lint(repository, files, SCRIPTS / "lint.d/check-dependencies")
    assert (result.returncode, len(result.stderr.splitlines())) == ((1, 1) if finding else (0, 0)), result.stderr
    assert (finding or "") in result.stderr
