"""Checks that the simulation finds known faults. They are planted in a copy of the source, so none can be shipped.

Arguments select faults by name.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/cairn/target")).resolve()
COPY = TARGET / "planted-faults"
SEEDS = 200


class Fault(NamedTuple):
    """`new` replaces `old` in a file. In it, PLANTED is true if this fault is selected."""

    name: str
    path: str
    old: str
    new: str
    # Matches the violation that the fault must cause.
    symptom: str
    # The simulator's options for each search that must find the fault.
    searches: tuple[str, ...] = ("",)


FAULTS = [
    Fault(
        "one-copy",
        "gateway/data/src/quorum.rs",
        "if disks.len() < self.pieces_to_read + self.fallback.disks {",
        "if disks.len() >= self.pieces_to_read && PLANTED { return Durability::Sufficient; } OLD",
        "durability:",
    ),
    Fault(
        "no-second-check",
        "storage/repair/src/plan.rs",
        "match (referenced, info.condemned_ms) {",
        "let referenced = referenced && !(info.condemned_ms.is_some() && PLANTED); OLD",
        "deletion:|status:",
    ),
    Fault(
        "long-lease",
        "storage/raft/src/lease.rs",
        "let Some(remaining) = ledger.leader_lease_remaining(DualClockInstant::now()) else { return false };",
        """let now = DualClockInstant::now();
        let is_recent = ledger.confirmed_at.is_some_and(|at| now.duration_since(at) < LEADER_LEASE * 10);
        if is_recent && ledger.leader_lease_remaining(now).is_none() && PLANTED { renew(); return true; } OLD""",
        "linearizability:",
    ),
    Fault(
        "unverified-move",
        "storage/repair/src/ranges/relocate/batch.rs",
        "self.touch_and_verify_targets(complete).await;",
        "if PLANTED { complete } else { self.touch_and_verify_targets(complete).await };",
        "deletion:",
    ),
    Fault(
        "firewalled-leader",
        "storage/node/src/node/reachability.rs",
        "transfer_to_reachable_voters(&state, &map, &graph).await;",
        "if !PLANTED { OLD }",
        "availability:",
    ),
    Fault(
        "cut-off-seed",
        "storage/net/src/remote/mod.rs",
        "self.demoted_at.lock().insert(address.to_owned(), Instant::now());",
        "if !PLANTED { OLD }",
        "availability:",
        ("--script seed-is-cut-off",),
    ),
    Fault(
        "no-fence",
        "storage/meta/src/apply/bodies.rs",
        "if !self.load_garbage_rounds()?.accepts_commit_from(*round) {",
        "if !self.load_garbage_rounds()?.accepts_commit_from(*round) && !PLANTED {",
        "durability:|deletion:",
        ("--script commit-after-sweep", "--early"),
    ),
    Fault(
        "no-recovery-floor",
        "storage/raft/src/group/space/floor.rs",
        "db.raise_recovery_floor(group, replica, floor)?;",
        "if !PLANTED { OLD }",
        "deletion:",
        ("--script full-voter-survives-alone",),
    ),
    Fault(
        "rounds-wait-for-full-voter",
        "storage/repair/src/early/leader.rs",
        "node.request_recovery_floors(group, rounds.log_index);",
        "if !PLANTED { OLD }",
        "space:",
        ("--script voter-is-full",),
    ),
    Fault(
        "unchecked-snapshot",
        "storage/raft/src/group/network.rs",
        "if level >= ClusterLevel::V7 && !self.offer_snapshot().await {",
        "if !PLANTED && level >= ClusterLevel::V7 && !self.offer_snapshot().await {",
        "space:",
        ("--script snapshot-does-not-fit",),
    ),
    Fault(
        "growth-on-full-voter",
        "storage/raft/src/group/space/mod.rs",
        "self.depends_on_starved_voter(&membership)",
        "(!PLANTED && OLD)",
        "space:",
        ("--script full-voter-is-needed",),
    ),
    Fault(
        "full-voter-refuses-overdue-entries",
        "storage/raft/src/group/space/mod.rs",
        "!self.admit_overdue_entries(request)",
        "(PLANTED || OLD)",
        "space:",
        ("--script full-voter-is-needed",),
    ),
]


def planted(path: str) -> bytes:
    """Returns a file of the source tree with its faults."""
    content = (ROOT / path).read_bytes()
    for fault in FAULTS:
        if fault.path == path:
            if content.count(fault.old.encode()) != 1:
                raise ValueError(f"the place of the fault {fault.name} in {path} has changed")
            switch = f'std::env::var("CAIRN_PLANTED_FAULT").is_ok_and(|name| name == "{fault.name}")'
            new = fault.new.replace("PLANTED", switch).replace("OLD", fault.old)
            content = content.replace(fault.old.encode(), new.encode())
    return content


def build() -> Path:
    """Builds one simulator with all faults, incrementally, and with the dependencies of the release build."""
    for copy in COPY.rglob("*.rs"):
        if not (ROOT / copy.relative_to(COPY)).exists():
            copy.unlink()
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    for path in subprocess.check_output(listing, cwd=ROOT, text=True).splitlines():
        copy = COPY / path
        if (ROOT / path).is_file() and (not copy.exists() or copy.read_bytes() != planted(path)):
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(planted(path))
    command = [str(ROOT / "scripts/cargo"), "build", "--release", "--locked", "--package", "cairn-simulation"]
    # No other build has these settings, so none shares an artifact that contains a fault.
    for crate in re.findall(r'^name = "(cairn-.*)"', (ROOT / "Cargo.lock").read_text(), re.MULTILINE):
        level = 2 if re.search("storage|simulation|data", crate) else 0
        for setting in (f"opt-level={level}", "incremental=true", "codegen-units=255"):
            command += ["--config", f"profile.release.package.{crate}.{setting}"]
    environment = {**os.environ, "CARGO_TARGET_DIR": str(TARGET), "CARGO_BUILD_BUILD_DIR": str(TARGET)}
    subprocess.run([*command, "--target-dir", "target"], cwd=COPY, env=environment, check=True)
    return COPY / "target/release/simulate"


def is_found(simulator: Path, fault: Fault, options: list[str]) -> bool:
    environment = {**os.environ, "CAIRN_PLANTED_FAULT": fault.name}
    search = [str(simulator), "1", "--seeds", str(SEEDS), "--fail-fast", *options]
    output = subprocess.run(search, env=environment, stdout=subprocess.PIPE, text=True, check=False).stdout
    for failure in re.finditer(rf"^seed (\d+) FAILED: (?:{fault.symptom}).*", output, re.MULTILINE):
        # A seed that fails without the fault proves nothing.
        if subprocess.run([simulator, failure[1], *options], stdout=subprocess.DEVNULL, check=False).returncode == 0:
            print(f"{fault.name}:", *options, failure[0], flush=True)
            return True
    print(f"{fault.name} was not found:\n{output}", flush=True)
    return False


if __name__ == "__main__":
    by_name = {fault.name: fault for fault in FAULTS}
    chosen = [by_name[name] for name in sys.argv[1:]] or FAULTS
    built = build()
    missed = [fault.name for fault in chosen if not all(is_found(built, fault, it.split()) for it in fault.searches)]
    sys.exit(f"not found within {SEEDS} seeds: {', '.join(missed)}" if missed else 0)
