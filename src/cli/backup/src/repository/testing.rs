//! A repository in a temporary directory, for tests.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::types::{GroupId, Level, StorageRule};
use tempfile::TempDir;

use super::{Content, GroupIndex, Index, KeyBytes, Location, Repository, RepositoryOptions, Series, SeriesWriter};

pub const KEY: &str = "correct horse battery staple and more";

pub struct Fixture {
    directory: TempDir,
    pub repository: Repository,
}

pub fn entry(chunk: &[u8]) -> ChunkEntry {
    ChunkEntry::new(*blake3::hash(chunk).as_bytes(), chunk.len() as u32)
}

impl Fixture {
    pub async fn new() -> Self {
        Self::with_files(&[]).await.unwrap()
    }

    pub async fn with_files(files: &[(&str, Vec<u8>)]) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let (root, key_file) = (directory.path().join("repository"), directory.path().join("key"));
        std::fs::write(&key_file, KEY)?;
        std::fs::set_permissions(&key_file, std::fs::Permissions::from_mode(0o600))?;
        for (name, bytes) in files {
            std::fs::create_dir_all(root.join(name).parent().unwrap())?;
            std::fs::write(root.join(name), bytes)?;
        }
        let options =
            RepositoryOptions { key_file: Some(key_file), s3_endpoint: None, s3_region: String::new(), s3_ca: None };
        let place = crate::place::Place::Directory(root.to_str().unwrap());
        let repository = Location::examine(place, &options).await?.open_or_create().await?;
        Ok(Self { directory, repository })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("repository").join(name)
    }

    /// The names of all files below a directory, sorted.
    pub fn files(&self, directory: &str) -> Vec<String> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(self.path(directory)).into_iter().flatten().map(Result::unwrap) {
            let name = format!("{directory}/{}", entry.file_name().to_str().unwrap());
            if entry.path().is_dir() { files.extend(self.files(&name)) } else { files.push(name) }
        }
        files.sort();
        files
    }

    /// Writes a backup of one group, with id 1.
    pub async fn back_up(&self, time_ms: u64, frames: &[Vec<u8>], chunks: &[Vec<u8>]) -> Index {
        let name = super::new_backup_name(time_ms);
        let mut list = Vec::new();
        for chunk in chunks {
            let entry = entry(chunk);
            self.repository.write_chunk(&entry, chunk.clone().into()).await.unwrap();
            list.push([&entry.hash[..], &entry.len.to_be_bytes()].concat());
        }
        list.sort();
        let frames = self.series(&name, Content::Frames, frames).await;
        let groups =
            vec![GroupIndex { group: GroupId(1), frames, chunks: self.series(&name, Content::Chunks, &list).await }];
        let index = Index {
            name,
            cluster: "cluster".into(),
            level: Level::V4,
            storage_rule: StorageRule::default(),
            minio_defaults: false,
            new_buckets_need_policy: false,
            time_ms,
            groups,
            chunks: chunks.len() as u64,
            chunk_bytes: chunks.concat().len() as u64,
            lost_chunks: 0,
            keys: None,
            portable_key: KeyBytes(vec![1, 2, 3]),
        };
        self.repository.sync_contents(&index.name).await.unwrap();
        self.repository.write_index(&index).await.unwrap();
        index
    }

    async fn series(&self, backup: &str, content: Content, items: &[Vec<u8>]) -> Series {
        let mut writer = SeriesWriter::new(backup, GroupId(1), content);
        let full: Vec<_> = items.iter().filter_map(|item| writer.push(item).unwrap()).collect();
        let (last, series) = writer.finish();
        for part in full.into_iter().chain(last) {
            self.repository.write_part(part).await.unwrap();
        }
        series
    }
}
