//! A repository in a temporary directory, for tests.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::types::{ClusterLevel, GroupId, StorageRule};
use tempfile::TempDir;

use super::{
    BackupGroupIndex, BackupIndex, PortableKeyBytes, Repository, RepositoryLocation, RepositoryOptions,
    SeriesDescriptor, SeriesKind, SeriesWriter,
};

pub const KEY: &str = "correct horse battery staple and more";

pub struct RepositoryFixture {
    directory: TempDir,
    pub repository: Repository,
}

pub fn chunk_entry_for(chunk: &[u8]) -> ChunkEntry {
    ChunkEntry::new(*blake3::hash(chunk).as_bytes(), chunk.len() as u32)
}

impl RepositoryFixture {
    pub async fn new() -> Self {
        Self::with_files(&[]).await.unwrap()
    }

    pub async fn with_files(files: &[(&str, Vec<u8>)]) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().join("repository");
        let key_file = directory.path().join("key");
        std::fs::write(&key_file, KEY)?;
        std::fs::set_permissions(&key_file, std::fs::Permissions::from_mode(0o600))?;
        for (name, bytes) in files {
            std::fs::create_dir_all(root.join(name).parent().unwrap())?;
            std::fs::write(root.join(name), bytes)?;
        }
        let options =
            RepositoryOptions { key_file: Some(key_file), s3_endpoint: None, s3_region: String::new(), s3_ca: None };
        let place = crate::place::RepositoryAddress::Directory(root.to_str().unwrap());
        let repository =
            RepositoryLocation::read_key_and_header(place, &options).await?.open_or_create_and_fix_header().await?;
        Ok(Self { directory, repository })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("repository").join(name)
    }

    /// The names of all files below a directory, sorted.
    pub fn list_files(&self, directory: &str) -> Vec<String> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(self.path(directory)).into_iter().flatten().map(Result::unwrap) {
            let name = format!("{directory}/{}", entry.file_name().to_str().unwrap());
            if entry.path().is_dir() { files.extend(self.list_files(&name)) } else { files.push(name) }
        }
        files.sort();
        files
    }

    /// Writes a backup of one group, with id 1.
    pub async fn back_up(&self, time_ms: u64, frames: &[Vec<u8>], chunks: &[Vec<u8>]) -> BackupIndex {
        let name = super::new_backup_name(time_ms);
        let mut list = Vec::new();
        for chunk in chunks {
            let entry = chunk_entry_for(chunk);
            self.repository.write_chunk(&entry, chunk.clone().into()).await.unwrap();
            list.push([&entry.hash[..], &entry.len.to_be_bytes()].concat());
        }
        list.sort();
        let frames = self.write_series(&name, SeriesKind::Frames, frames).await;
        let groups = vec![BackupGroupIndex {
            group: GroupId(1),
            frames,
            chunks: self.write_series(&name, SeriesKind::Chunks, &list).await,
        }];
        let index = BackupIndex {
            name,
            cluster: "cluster".into(),
            level: ClusterLevel::V4,
            storage_rule: StorageRule::default(),
            minio_defaults: false,
            new_buckets_need_policy: false,
            inline_limit_bytes: None,
            time_ms,
            groups,
            chunks: chunks.len() as u64,
            chunk_bytes: chunks.concat().len() as u64,
            lost_chunks: 0,
            keys: None,
            portable_key: PortableKeyBytes(vec![1, 2, 3]),
        };
        self.repository.sync_dirs_and_repair_header(&index.name).await.unwrap();
        self.repository.write_index(&index).await.unwrap();
        index
    }

    async fn write_series(&self, backup: &str, content: SeriesKind, items: &[Vec<u8>]) -> SeriesDescriptor {
        let mut writer = SeriesWriter::new(backup, GroupId(1), content);
        let full: Vec<_> = items.iter().filter_map(|item| writer.push_and_take_full_part(item).unwrap()).collect();
        let (last, series) = writer.finish();
        for part in full.into_iter().chain(last) {
            self.repository.write_part_unless_stored(part).await.unwrap();
        }
        series
    }
}
