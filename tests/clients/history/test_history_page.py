"""The commands of docs/reference/history.md, pasted into a shell as they are."""

# ruff: noqa: F811

import pytest

from harness.history import site  # noqa: F401
from harness.pages import DOCS, follow

SETUP = """
```sh
echo meow > cat.txt
cairn mb s3://photos
cairn cp cat.txt s3://photos/2025/
```
"""
# The commands that the page describes without an example.
OTHER_COMMANDS = """
```sh
cairn snapshot list photos
cairn cp s3://photos_at_before-cleanup/2025/cat.txt s3://photos/rescued/
cairn snapshot restore photos before-cleanup --dry-run
cairn snapshot restore photos/2025/ before-cleanup
cairn snapshot schedule photos hourly --every 1h --keep 24
cairn snapshot unschedule photos hourly
cairn history window photos 7d
cairn config set history-window 1d
sleep 2; good=$(date -u +%Y%m%dT%H%M%SZ)
cairn rewind s3://photos/2025/ --to "1 second ago" --dry-run
cairn cat "s3://photos_at_$good/2025/cat.txt"
cairn snapshot create photos last-good --at "$good"
cairn snapshot delete photos before-cleanup last-good
cairn rm s3://photos/2025/cat.txt
cairn history purge s3://photos/2025/cat.txt
```

```text
(dry run) restore: 2025/cat.txt
(dry run) delete: rescued/cat.txt
1 object restored (5 B), 0 objects deleted.
meow
```
"""


@pytest.mark.full
def test_the_page_works(site, tmp_path):
    variables = {name: value for name, value in site.root.env.items() if name.startswith("AWS_")}
    follow(SETUP + (DOCS / "reference/history.md").read_text() + OTHER_COMMANDS, tmp_path, variables)
