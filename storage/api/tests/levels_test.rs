//! Pins the encoding of the messages of cluster levels 4 to 6. A difference is a format change, which needs a new level.
#![cfg(test)]

use std::fmt::{Debug, Write};
use std::num::NonZeroU32;

use bytes::Bytes;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel};
use cairn_storage_api::meta::{Command, RootCommand};
use cairn_storage_base::types::{ClusterLevel, Compression};
use cairn_storage_testing::{level4, level5, level6, samples};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Appends a line for each value: its kind, its number and its encoding in hexadecimal.
fn append_encodings<T: Serialize + DeserializeOwned + PartialEq + Debug>(out: &mut String, kind: &str, values: &[T]) {
    for (number, value) in values.iter().enumerate() {
        let bytes = postcard::to_extend(value, Vec::new()).unwrap();
        assert_eq!(postcard::from_bytes::<T>(&bytes).unwrap(), *value);
        writeln!(out, "{kind} {number} {}", hex::encode(bytes)).unwrap();
    }
}

#[test]
fn the_messages_of_level_4_keep_their_bytes() {
    let mut actual = String::new();
    append_encodings(&mut actual, "command", &level4::commands());
    append_encodings(&mut actual, "result", &level4::results());
    append_encodings(&mut actual, "query", &level4::queries());
    append_encodings(&mut actual, "answer", &level4::responses());
    let pinned = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/level4.hex")).unwrap();
    assert!(actual == pinned, "the encodings differ from level4.hex; they are now:\n{actual}");
}

#[test]
fn the_messages_of_level_5_keep_their_bytes() {
    let mut actual = String::new();
    append_encodings(&mut actual, "command", &level5::commands());
    append_encodings(&mut actual, "result", &level5::results());
    append_encodings(&mut actual, "query", &level5::queries());
    append_encodings(&mut actual, "answer", &level5::responses());
    let pinned = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/level5.hex")).unwrap();
    assert!(actual == pinned, "the encodings differ from level5.hex; they are now:\n{actual}");
}

#[test]
fn the_messages_of_level_6_keep_their_bytes() {
    let mut actual = String::new();
    append_encodings(&mut actual, "command", &level6::commands());
    append_encodings(&mut actual, "result", &level6::results());
    append_encodings(&mut actual, "query", &level6::queries());
    append_encodings(&mut actual, "answer", &level6::responses());
    let pinned = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/level6.hex")).unwrap();
    assert!(actual == pinned, "the encodings differ from level6.hex; they are now:\n{actual}");
}

#[test]
fn the_new_commands_need_their_level() {
    for command in level6::commands() {
        assert_eq!(command.required_level(), ClusterLevel::V6, "{command:?}");
    }
    for command in level5::commands() {
        assert_eq!(command.required_level(), ClusterLevel::V5, "{command:?}");
    }
    for command in level4::commands() {
        assert_eq!(command.required_level(), ClusterLevel::V4, "{command:?}");
    }
}

#[test]
fn a_replication_label_raises_the_level_of_an_older_command() {
    let mark = |attributes: &mut ObjectAttributes| attributes.set_label(VersionLabel::Replication, Some(Bytes::new()));
    let mut marked = 0;
    for mut command in samples::commands() {
        assert!(command.required_level() < ClusterLevel::V4, "{command:?}");
        match &mut command {
            Command::PutObject { attributes, .. }
            | Command::CreateUpload { attributes, .. }
            | Command::CreateUploadWithin { attributes, .. }
            | Command::CreateUploadBy { attributes, .. } => mark(attributes),
            Command::CopyObject { labels, .. } => labels.push((VersionLabel::Replication, Bytes::new())),
            Command::PutAnnotated(put) => mark(&mut put.object.attributes),
            _ => continue,
        }
        assert_eq!(command.required_level(), ClusterLevel::V4, "{command:?}");
        marked += 1;
    }
    assert!(marked >= 4, "only {marked} samples carry labels");
}

#[test]
fn a_compressed_chunk_or_a_default_rule_raises_the_level_of_an_older_command() {
    let mut raised = 0;
    for mut command in samples::commands() {
        match &mut command {
            Command::PutObject { body: NewBody::Chunks { chunks, .. }, .. }
            | Command::PutPart { body: NewBody::Chunks { chunks, .. }, .. }
            | Command::AppendObject { body: NewBody::Chunks { chunks, .. }, .. } => {
                chunks[0].compressed_len = Some(NonZeroU32::MIN);
            }
            Command::Root(RootCommand::FormCluster { map } | RootCommand::ReplaceMap { map, .. }) => {
                map.storage_rule.compression = Compression::Zstd;
            }
            _ => continue,
        }
        assert_eq!(command.required_level(), ClusterLevel::V4, "{command:?}");
        raised += 1;
    }
    assert!(raised >= 3, "only {raised} samples carry chunks or a map");
}

#[test]
fn a_round_raises_the_level_of_an_older_command() {
    let mut raised = 0;
    for mut command in samples::commands() {
        let body = match &mut command {
            Command::PutObject { body, .. } | Command::PutPart { body, .. } | Command::AppendObject { body, .. } => {
                body
            }
            Command::PutAnnotated(put) => &mut put.annotations[0].1.body,
            _ => continue,
        };
        let NewBody::Chunks { round, .. } = body else { continue };
        *round = 1;
        assert_eq!(command.required_level(), ClusterLevel::V6, "{command:?}");
        raised += 1;
    }
    assert!(raised >= 2, "only {raised} samples carry chunks");
}
