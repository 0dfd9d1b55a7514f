"""The Debian package's maintainer scripts, run by dpkg in a scratch root with a fake systemctl.

docker/prove-deb runs the whole package under real systemd.
"""

import shutil
from pathlib import Path

import pytest

from harness.pages import TOP
from harness.tools import run

pytestmark = [pytest.mark.full, pytest.mark.needs("dpkg", "deb-systemd-invoke", "unshare")]

WANTED = "etc/systemd/system/multi-user.target.wants/cairn.service"

# While the service runs, /run/version holds the version that it was started with.
SYSTEMCTL = f"""#!/bin/sh
while [ "${{1#-}}" != "$1" ]; do shift; done
unmasked() {{ [ ! -L /etc/systemd/system/cairn.service ]; }}
case $1 in
    daemon-reload) ;;
    mask) ln -s /dev/null /etc/systemd/system/cairn.service ;;
    enable | preset) unmasked && ln -sf /usr/lib/systemd/system/cairn.service /{WANTED} ;;
    disable) rm /{WANTED} ;;
    is-enabled) unmasked && [ -L /{WANTED} ] && echo enabled ;;
    is-active) [ -e /run/version ] ;;
    start) [ -e /run/version ] || "$0" restart ;;
    restart) unmasked && cp /version /run/version ;;
    try-restart) [ ! -e /run/version ] || "$0" restart ;;
    stop) rm -f /run/version ;;
    *) exit 1 ;;
esac
"""

# Runs the commands $2 in the root $1, with the host's programs mounted read-only.
ENTER = """
cd "$1"
for path in /usr/bin /usr/share /usr/lib64 /usr/lib/*-linux-gnu; do
    if [ -d "$path" ]; then mkdir -p ".$path"; mount --bind -o ro "$path" ".$path"; fi
done
find /usr/lib -maxdepth 1 -name 'ld-linux*' -exec cp -P {} usr/lib ';'
ln -s usr/bin usr/lib usr/lib64 .
mount --bind /dev/null dev/null
exec chroot . sh -exc "$2"
"""

STEPS = {
    "install": "dpkg --install /1.deb",
    "upgrade": "dpkg --install /2.deb",
    "remove": "dpkg --remove cairn",
    "purge": "dpkg --purge cairn",
    "forbid": r"printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d",
    "no-systemd": "rmdir /run/systemd/system",
    "stop": "systemctl stop cairn",
    "disable": "systemctl disable cairn",
    "mask": "systemctl mask cairn",
}

# The steps, the version that runs after them, and whether the unit is enabled.
UPGRADES = [
    ("install upgrade", "2", True),
    ("install stop upgrade", None, True),
    ("install disable upgrade", "2", False),
    ("install disable stop upgrade", None, False),
    ("install mask upgrade", "1", True),
    ("install forbid upgrade", "1", True),
    ("install remove upgrade", "2", True),
    ("install disable remove upgrade", None, False),
    ("install disable purge upgrade", "2", True),
    ("install upgrade purge", None, False),
]
INSTALLATIONS = [
    ("install", "1", True),
    ("mask install", None, False),
    ("forbid install", None, True),
    ("no-systemd install", None, True),
    ("install remove", None, True),
]


def write_files(root: Path, files: dict[str, str]) -> None:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)
        (root / name).chmod(0o755)


def maintainer_scripts(commit: str | None) -> dict[str, str]:
    if commit is None:
        scripts = {path.name: path.read_text() for path in (TOP / "scripts/package/deb").glob("p*")}
        assert scripts
        return scripts
    if run("git", "-C", TOP, "cat-file", "-e", commit, ok=None).returncode != 0:
        pytest.skip(f"the clone lacks commit {commit}")
    names = ("postinst", "prerm", "postrm")
    return {name: run("git", "-C", TOP, "show", f"{commit}:scripts/deb/{name}").stdout for name in names}


def build_package(root: Path, version: str, commit: str | None) -> None:
    control = f"Package: cairn\nVersion: {version}\nArchitecture: all\nMaintainer: Test\nDescription: Test\n"
    unit = (TOP / "scripts/package/deb/cairn.service").read_text()
    tree = root / "package"
    write_files(tree, {"version": version, "etc/cairn/cairn.toml": "", "usr/lib/systemd/system/cairn.service": unit})
    write_files(tree / "DEBIAN", maintainer_scripts(commit) | {"control": control})
    run("dpkg-deb", "--root-owner-group", "-Znone", "--build", tree, root / f"{version}.deb")
    shutil.rmtree(tree)


@pytest.mark.parametrize(
    ("commit", "steps", "running", "enabled"),
    [(None, *case) for case in INSTALLATIONS + UPGRADES] + [("af31652", *case) for case in UPGRADES],
)
def test_the_package_respects_the_state_that_the_administrator_chose(
    tmp_path: Path, commit: str | None, steps: str, running: str | None, enabled: bool
) -> None:
    unshare = ["unshare", "--map-root-user", "--mount"]
    if run(*unshare, "true", ok=None).returncode != 0:
        pytest.skip("user namespaces are not available")
    files = {
        "dev/null": "",
        "etc/passwd": "root:x:0:0::/:\ncairn:x:0:0::/:\n",
        "etc/group": "root:x:0:\ncairn:x:0:\n",
        f"{Path(WANTED).parent}/other.service": "",
        "usr/sbin/systemctl": SYSTEMCTL,
        "var/lib/dpkg/status": "",
    }
    write_files(tmp_path, files)
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    build_package(tmp_path, "1", commit)
    build_package(tmp_path, "2", None)

    environment = {"PATH": "/usr/sbin:/usr/bin", "DPKG_FORCE": "bad-path,unsafe-io"}
    commands = "\n".join(STEPS[step] for step in steps.split())
    run(*unshare, "sh", "-ec", ENTER, "sh", tmp_path, commands, env=environment)

    version = tmp_path / "run/version"
    assert (version.read_text() if version.exists() else None) == running
    # Without systemd installed, Debian's helper links even a masked unit, which has no effect.
    if "mask" not in steps:
        assert (tmp_path / WANTED).is_symlink() == enabled
