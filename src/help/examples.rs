//! Examples in the help and the man pages. A command shows its own examples and those of its subcommands.

/// The examples, as (description, command line). The tests split a line at spaces, so a quoted argument must not
/// contain one.
pub(super) const EXAMPLES: &[(&str, &str)] = &[
    ("Serve one directory at http://127.0.0.1:9000", "cairn server ./data"),
    (
        "Keep a copy on each of three disks, and accept remote clients over TLS",
        "cairn server /srv/disk1 /srv/disk2 /srv/disk3 --listen 0.0.0.0:9000 --tls-self-signed",
    ),
    ("Serve four directories with MinIO's flags", "cairn server 'data{1...4}' --address :9000 --console-address :9001"),
    (
        "Start a temporary server on a free port, for a test",
        "cairn server --ephemeral --listen 127.0.0.1:0 --bucket test --ready-file cairn.json",
    ),
    ("Read the settings from a file", "cairn server /srv/disk1 --config /etc/cairn/cairn.toml"),
    ("Start the first node of a cluster", "cairn storage /srv/disk1 /srv/disk2 --rpc 10.0.0.1:9001"),
    ("Add a node", "cairn storage /srv/disk1 /srv/disk2 --rpc 10.0.0.2:9001 --join 10.0.0.1:9001"),
    ("Serve S3 for a cluster", "cairn gateway --listen 0.0.0.0:9000 --join 10.0.0.1:9001,10.0.0.2:9001"),
    ("Name a server `local`; prompts for the secret key", "cairn alias set local http://127.0.0.1:9000 ACCESS_KEY"),
    ("List the buckets of a server", "cairn ls --endpoint http://127.0.0.1:9000"),
    ("List a folder and its subfolders", "cairn ls -r s3://photos/2025/"),
    ("List all versions in a bucket, using the alias `local`", "cairn ls -r --versions local/photos"),
    ("Find JPEG files larger than 10 MiB", "cairn find s3://photos --name '*.jpg' --larger 10MiB"),
    ("Create a bucket that keeps old versions", "cairn mb s3://photos --with-versioning"),
    ("Remove an object", "cairn rm s3://photos/cat.jpg"),
    ("Preview the removal of old objects in a folder", "cairn rm -r s3://logs/web/ --older-than 30d --dry-run"),
    ("Restore an object that was removed or overwritten", "cairn undo s3://photos/cat.jpg"),
    ("Print a download URL that is valid for an hour", "cairn share s3://photos/cat.jpg --expires 1h"),
    ("Upload a file", "cairn cp cat.jpg s3://photos/2025/"),
    ("Download the contents of a folder", "cairn cp -r s3://photos/2025/ ./photos/"),
    ("Copy an object between the aliases `local` and `backup`", "cairn cp local/photos/cat.jpg backup/photos/"),
    ("Rename an object", "cairn mv s3://photos/cat.jpg s3://photos/kitten.jpg"),
    ("Upload new and changed files", "cairn sync ./photos s3://photos/2025"),
    ("Compare by content, and skip temporary files", "cairn sync ./photos s3://photos/2025 -c --exclude '*.tmp'"),
    ("Preview what would be copied and removed", "cairn mirror ./site s3://website --dry-run"),
    ("Make a bucket match a directory, removing all other objects", "cairn mirror ./site s3://website"),
    ("Ask before deleting", "cairn mirror ./site s3://website --interactive"),
    ("Keep mirroring until interrupted", "cairn mirror ./site s3://website --watch"),
    ("Preview an import without changing either store", "cairn import minio https://old.example.com --dry-run"),
    ("Import two buckets from another S3 store", "cairn import s3 https://old.example.com photos logs"),
    ("Import all buckets, users and policies from MinIO", "cairn import minio https://old.example.com"),
    ("Create a user and print their keys", "cairn user add alice"),
    ("Let a user read and write all buckets", "cairn user attach alice --policy readwrite"),
    ("Create a policy from a file", "cairn policy set uploads uploads.json"),
    ("Attach a policy to a group", "cairn policy attach uploads --group editors"),
    ("Create an access key that a policy restricts", "cairn key add alice --description backups --policy backups.json"),
    ("Let a user read a folder", "cairn grant alice read 's3://photos/2025/*'"),
    ("Limit the size of a bucket", "cairn quota photos --bytes 100GiB"),
    ("Show the quota and usage of a user", "cairn quota --user alice"),
    ("Create buckets, users and policies from a file at startup", "cairn server ./data --apply state.toml"),
    ("Preview how a file of declared state would change the cluster", "cairn apply state.toml --dry-run"),
    ("Make those changes", "cairn apply state.toml"),
    ("Print the current state as a file for `cairn apply`", "cairn export"),
    ("Fail the next two uploads", "cairn fault add --operation PutObject --error SlowDown --count 2"),
    ("Cut one download in ten short", "cairn fault add --operation GetObject --cut-after 1KiB --probability 0.1"),
    ("Commit the next write and lose its response", "cairn fault add --operation PutObject --drop-response --count 1"),
    ("Show the health of the local server", "cairn status"),
    ("Show the health of a remote cluster as JSON", "cairn status --endpoint https://s3.example.com --json"),
    ("Validate a configuration file", "cairn config check --config /etc/cairn/cairn.toml"),
    ("Reclaim the space of deleted data within 12 hours", "cairn config set gc-grace 12h"),
    ("Show how much data a change to erasure coding would move", "cairn config set redundancy 4+2 --dry-run"),
    ("Convert all data to four data and two parity shards", "cairn config set redundancy 4+2 --yes"),
    ("Survive the loss of any two of five or more nodes", "cairn config set failures 2"),
    ("Check whether every node runs the new release", "cairn upgrade status"),
    ("Finish the upgrade; this cannot be undone", "cairn upgrade finish"),
    ("Show where the copies of an object are stored", "cairn explain s3://photos/cat.jpg"),
    ("Show why a user may or may not read an object", "cairn explain access alice s3:GetObject photos/cat.jpg"),
    ("Check consistency without changing anything", "cairn fsck"),
    ("Read every copy, and rebuild those that are missing or corrupt", "cairn fsck --verify --repair"),
    ("Measure uploads and downloads of two sizes", "cairn bench put,get --size 4KiB,1MiB"),
];

/// Returns the formatted examples of the command at `path`, such as `cairn user add`.
pub(super) fn of(path: &str) -> Vec<String> {
    let runs_command =
        |line: &str| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let examples = EXAMPLES.iter().filter(|(_, line)| runs_command(line));
    examples.map(|(description, line)| format!("  # {description}\n  {line}")).collect()
}
