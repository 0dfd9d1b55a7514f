"""The space check of `--import-minio` against real imports."""

import random
import re
import shutil
from pathlib import Path

import pytest

from harness.minio_contents import MIB, ROOT, put_parts, writer
from harness.minio_drives import server_with_minios_root
from harness.minio_server import running_minio
from harness.tools import eventually, run
from harness.volumes import volume  # noqa: F401

RESERVE_MIB = 16
CASES = {
    "short chunks stay copies": (6, "4+2", [200 << 10] * 1000),
    "short chunks get a fourth copy": (6, "3+3", [150 << 10] * 600 + [3 * MIB] * 10),
    "small objects are inline": (4, "copies", [*range(0, 16 << 10, 5)]),
}


def set_free_space(disk: Path, free_mib: float) -> None:
    run("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + int(free_mib * MIB)}", disk)


@pytest.mark.full
@pytest.mark.parametrize("case", CASES)
def test_an_import_fits_into_the_space_that_its_refusal_names(tmp_path, volume, case):  # noqa: F811
    drive_count, redundancy, sizes = CASES[case]
    chance = random.Random(1)
    with running_minio(tmp_path, ROOT, tmp_path / f"drive{{1...{drive_count}}}") as minio:
        s3 = writer(minio)
        s3.create_bucket(Bucket="plain")
        for number, size in enumerate(sizes):
            s3.put_object(Bucket="plain", Key=str(number), Body=chance.randbytes(size))
        put_parts(s3, chance, "plain", "parts")
    disk = volume(2000)
    drives = [Path(shutil.move(drive, disk)) for drive in sorted(tmp_path.glob("drive?"))]
    with server_with_minios_root(tmp_path, *drives) as server:
        server.arguments += ["--import-minio=on", f"--redundancy={redundancy}"]
        set_free_space(disk, RESERVE_MIB + 2.5 * sum(sizes) / MIB)
        server.start(CAIRN_RESERVE=f"{RESERVE_MIB}MiB")
        assert server.child.wait(60) == 1
        assert not list(disk.glob("*/.cairn*"))
        needed_mib = float(re.findall(r"needs about ([\d.]+) MiB free", server.log.read_text())[0])

        set_free_space(disk, needed_mib + 0.1)
        server.start(CAIRN_RESERVE=f"{RESERVE_MIB}MiB")
        eventually(lambda: re.search("is complete|not serving", server.log.read_text()), 180)
        assert "is complete" in server.log.read_text()
        # The estimate allows for logs, which may have shrunk again.
        assert RESERVE_MIB < shutil.disk_usage(disk).free / MIB < RESERVE_MIB + needed_mib / 2
