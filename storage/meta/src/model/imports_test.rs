//! Compares the replacement of a version's content with the model, among random other commands.

use cairn_storage_api::meta::command::{CompleteImport, ReplacementKind};

use super::*;

/// Uploads new content for an existing version, and returns the command that completes the upload.
fn begin_replacement(run: &mut ModelRun, pick: usize, kind: ReplacementKind) -> Option<Command> {
    let all = run.model.versions.iter().flat_map(|(at, versions)| versions.iter().map(move |(old, _)| (at, old)));
    let ((bucket, key), old) =
        all.filter(|(_, old)| old.size > 0).cycle().nth(pick).map(|(at, old)| (at.clone(), old.clone()))?;
    let (upload, id) = (UploadId(run.next_id().0), run.next_id());
    let mut attributes = ObjectAttributes::default();
    attributes.set_label(VersionLabel::Replaces, Some(ReplacedVersion::from_record(&old).encode()));
    let (body, size) = chunked_body(id, &[u32::try_from(old.size).unwrap()]);
    let (owner, user) = (UserId([1; 16]), UserId([1; 16]));
    run.apply_commands(vec![
        Command::CreateUploadBy {
            bucket,
            key: key.clone(),
            upload,
            owner,
            attributes,
            checksum: None,
            most: 0,
            user,
            most_of_user: 0,
        },
        Command::PutPart { bucket, key: key.clone(), upload, number: 1, id, size, md5: id.0, checksum: None, body },
    ]);
    Some(Command::CompleteImport(Box::new(CompleteImport {
        bucket,
        key,
        upload,
        condition: WriteCondition::Always,
        parts: vec![CompletedPartRef { number: 1, id }],
        manifest: run.next_id(),
        size,
        etag: old.etag,
        checksum: None,
        request_digest: [1; 32],
        has_foreign_etag: false,
        replacement: Some(kind),
    })))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(12, 96)))]

    #[test]
    fn a_replacement_changes_only_the_content_of_its_version(
        entries in prop::collection::vec((any_entry(), 0..8usize, any::<bool>()), 1..60),
    ) {
        let mut run = ModelRun::new();
        run.apply_commands(vec![Command::SetLevel { level: ClusterLevel::V8 }]);
        for ((tick, mut steps), pick, is_repair) in entries {
            run.now += tick % 2000;
            // The steps may overwrite, lock or delete the version.
            let kind = if is_repair { ReplacementKind::Repair } else { ReplacementKind::Overwrite };
            let completion = begin_replacement(&mut run, pick, kind);
            steps.retain(|step| !matches!(step, CommandRecipe::Quota { .. } | CommandRecipe::Bucket { .. }));
            run.apply_steps(steps);
            run.apply_commands(completion.into_iter().collect());
        }
        run.compare_with_model();
        check_invariants(&run.store);
        run.tear_down();
        prop_assert_eq!(check_invariants(&run.store), 0);
    }
}
