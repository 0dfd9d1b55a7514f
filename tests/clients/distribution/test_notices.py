"""The third-party notices that scripts/make-notices generates."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from conftest import BINARY
from harness.pages import TOP
from harness.tools import run

pytestmark = pytest.mark.full


def parse(path: Path) -> dict[str, str]:
    """Maps the title of each entry to the texts that it refers to."""
    index, *texts = re.split(r"(?m)^=+ \[\d+\] =+$", path.read_text())
    return {
        entry.partition("\n")[0]: "".join(texts[int(number) - 1] for number in re.findall(r"\[(\d+)\]", entry))
        for entry in index.split("\n\n")
    }


@pytest.fixture(scope="module")
def notices(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    path = tmp_path_factory.mktemp("notices") / "notices"
    run(TOP / "scripts/make-notices", path, timeout=550)
    return parse(path)


def test_every_crate_that_the_binary_names_has_a_license(notices: dict[str, str]) -> None:
    # Panic locations contain the directories of the crates.
    crates = set(re.findall(rb"/registry/src/[\w.-]+/([\w.+-]+)/src/", Path(shutil.which(BINARY)).read_bytes()))
    assert len(crates) > 100
    assert crates - {title.replace(" ", "-").encode() for title, text in notices.items() if len(text) > 500} == set()


def test_bundled_code_and_runtime_libraries_are_credited(notices: dict[str, str]) -> None:
    for name, phrases in {
        "librocksdb-sys": ["Facebook", "The LevelDB Authors", "xxHash", "Apache License"],
        "lz4-sys": ["Yann Collet"],
        "zstd-sys": ["Meta Platforms"],
        "aws-lc-sys": ["Amazon", "fiat-crypto"],
        "libmimalloc-sys": ["Microsoft"],
        "ring": ["Brian Smith", "fiat-crypto"],
        "vsimd": ["Nugine", "Permission is hereby granted"],
        "The Rust standard library": ["The Rust Project Developers"],
        "libstdc++": ["GCC RUNTIME LIBRARY EXCEPTION"],
    }.items():
        [text] = [text for title, text in notices.items() if title.startswith(f"{name} ")]
        assert [phrase for phrase in phrases if phrase not in text] == [], name
    assert [title for title, text in notices.items() if re.search("GNU (AFFERO )?GENERAL PUBLIC", text)] == []


@pytest.mark.parametrize(
    ("expression", "file", "accepted"),
    [
        ("MIT", "MIT-LICENSE", True),
        ("MIT OR Apache-2.0", "NOTICE", True),
        ("MIT", "NOTICE", False),
        ("MIT", "bundled/LICENSE", False),
        ("MIT AND Apache-2.0", "NOTICE", False),
    ],
)
def test_a_crate_needs_a_license_text(tmp_path: Path, expression: str, file: str, accepted: bool) -> None:
    package = '[package]\nversion = "1.0.0"\nedition = "2021"\n'
    for name, content in {
        ".cargo/config.toml": '[source]\ncrates-io.replace-with = "vendor"\nvendor.directory = "vendor"',
        "Cargo.toml": f'{package}name = "app"\n[dependencies]\nsample = "1"',
        "src/main.rs": "",
        "vendor/sample/.cargo-checksum.json": '{"files": {}}',
        "vendor/sample/Cargo.toml": f'{package}name = "sample"\nlicense = "{expression}"',
        "vendor/sample/src/lib.rs": "",
        f"vendor/sample/{file}": "Copyright Sample Authors",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)
    shutil.copytree(TOP / "scripts", tmp_path / "scripts")
    subprocess.run(["cargo", "generate-lockfile", "--offline"], cwd=tmp_path, check=True)

    path, environment = tmp_path / "notices", os.environ | {"CARGO_TARGET_DIR": str(tmp_path / "target")}
    result = run(tmp_path / "scripts/make-notices", path, env=environment, ok=accepted)
    if accepted:
        assert "Sample Authors" in parse(path)["sample 1.0.0"]
    else:
        assert f"sample 1.0.0 ({expression}) has no license text" in result.stderr and not path.exists()
