//! Compares the commands that share chunks with the model, among random other commands.

use cairn_storage_api::meta::command::{CopyChunks, NewContent, PutAnnotated, SharedChunks, StorePart};
use cairn_storage_api::meta::record::PartDigests;

use super::*;

/// Picks some consecutive chunks of an existing version.
fn pick_shared_chunks(run: &ModelRun, [version, skipped, taken]: [usize; 3]) -> Option<SharedChunks> {
    let all = run.model.versions.iter().flat_map(|(at, versions)| versions.iter().map(move |version| (at, version)));
    let ((bucket, key), (record, content)) =
        all.filter(|(_, (_, content))| !content.chunks.is_empty()).cycle().nth(version)?;
    let StoredBody::Manifest(manifest) = record.body else { return None };
    let offset = |count: usize| content.chunks.iter().take(count).map(|(_, len)| u64::from(*len)).sum::<u64>();
    let first = skipped % content.chunks.len();
    let range = offset(first)..offset(first + 1 + taken);
    Some(SharedChunks { bucket: *bucket, key: key.clone(), version: record.version, manifest, range })
}

fn copy_command(run: &mut ModelRun, source: SharedChunks, to: u8) -> Command {
    let id = run.next_id();
    let size = source.range.end - source.range.start;
    if let Some((bucket, key, upload)) = run.pick_upload(to).filter(|_| to.is_multiple_of(3)) {
        let head = chunked_body(run.next_id(), &[1]).0;
        let shared = Some(source);
        let tail = chunked_body(run.next_id(), &[2]).0;
        let number = u16::from(to % 4 + 1);
        let size = size + 3;
        let digests = PartDigests { md5: id.0, crc64: None };
        let part = StorePart { bucket, key, upload, number, id, size, digests, checksum: None, head, shared, tail };
        return Command::StorePart(Box::new(part));
    }
    let condition = run.pick_condition(to, &bucket_and_key(to));
    let (bucket, key) = bucket_and_key(to);
    let owner = UserId([8; 16]);
    let attributes = ObjectAttributes::default();
    let object = NewContent { size, etag: etag(run.ids), checksum: None, attributes, body: NewBody::Empty };
    let put = PutAnnotated { bucket, key, condition, owner, object, read: None, annotations: Vec::new() };
    Command::CopyChunks(Box::new(CopyChunks { source, id, put }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(12, 96)))]

    #[test]
    fn sharing_chunks_is_equivalent_to_uploading_them(
        entries in prop::collection::vec((any_entry(), [0..8usize, 0..3usize, 0..8usize], any::<u8>()), 1..60),
    ) {
        let mut run = ModelRun::new();
        run.apply_commands(vec![Command::SetLevel { level: ClusterLevel::V6 }]);
        for ((tick, mut steps), pick, to) in entries {
            run.now += tick % 2000;
            // The steps may replace or delete the source.
            let command = pick_shared_chunks(&run, pick).map(|source| copy_command(&mut run, source, to));
            steps.retain(|step| !matches!(step, CommandRecipe::Quota { .. } | CommandRecipe::Bucket { .. }));
            run.apply_steps(steps);
            run.apply_commands(command.into_iter().collect());
        }
        run.compare_with_model();
        check_invariants(&run.store);
        run.tear_down();
        prop_assert_eq!(check_invariants(&run.store), 0);
    }
}
