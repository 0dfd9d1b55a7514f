//! `--give-up`: the data that the operator accepts to leave in the source. No I/O.

use std::str::FromStr;

use anyhow::{Result, ensure};

/// `BUCKET`, `BUCKET/KEY`, or `BUCKET/PREFIX*`.
#[derive(Debug, Clone)]
pub struct GivenUpName {
    bucket: String,
    key: String,
    is_prefix: bool,
}

impl FromStr for GivenUpName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.strip_prefix("s3://").unwrap_or(text);
        // A slash alone must not stand for the bucket: a script's empty variable would give up all of it.
        let (bucket, key) = text.split_once('/').unwrap_or((text, "*"));
        ensure!(
            !bucket.is_empty() && !bucket.contains('*') && !key.is_empty(),
            "write BUCKET, BUCKET/KEY or BUCKET/PREFIX*"
        );
        let prefix = key.strip_suffix('*');
        Ok(Self { bucket: bucket.to_owned(), key: prefix.unwrap_or(key).to_owned(), is_prefix: prefix.is_some() })
    }
}

impl GivenUpName {
    /// The empty key stands for the whole bucket.
    pub fn covers(&self, bucket: &str, key: &str) -> bool {
        self.bucket == bucket && if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }
}

#[test]
fn a_name_covers_only_what_it_spells_out() {
    let covered = |name: &str| {
        let name: GivenUpName = name.parse().unwrap();
        Vec::from_iter(["", "a", "a/b", "ab"].into_iter().filter(|key| name.covers("photos", key)))
    };
    assert_eq!(covered("photos"), ["", "a", "a/b", "ab"]);
    assert_eq!(covered("s3://photos/a"), ["a"]);
    assert_eq!(covered("photos/a/*"), ["a/b"]);
    assert!(covered("photo").is_empty() && covered("photos/a/").is_empty());
    assert!(["", "*", "/a", "photos/", "pho*"].iter().all(|name| name.parse::<GivenUpName>().is_err()));
}
