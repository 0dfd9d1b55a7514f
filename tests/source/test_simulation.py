"""The simulation's planted faults and lints keep up with the source."""

import runpy
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_every_planted_fault_still_has_its_place():
    script = runpy.run_path(ROOT / "tests/simulation/planted_faults.py")
    for fault in script["FAULTS"]:
        assert f'"{fault.name}"'.encode() in script["planted"](fault.path)


def test_the_simulated_crates_keep_all_bans_of_the_workspace():
    everywhere = set((ROOT / "clippy.toml").read_text().splitlines())
    for directory in ("storage", "gateway"):
        assert everywhere < set((ROOT / directory / "clippy.toml").read_text().splitlines())
