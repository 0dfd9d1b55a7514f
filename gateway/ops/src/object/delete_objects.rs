//! DeleteObjects: up to 1,000 keys in one request, each with a result of its own.

use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::requests_governance_bypass;
use cairn_gateway_protocol::operation::{MAX_KEY_LEN, RequestedVersion, format_version_id};
use cairn_gateway_protocol::xml::{
    DeleteRequest, KeyEncoding, ObjectToDelete, XmlDocument, is_xml_representable, trim_xml_whitespace,
};
use cairn_storage_api::meta::command::{DeleteOutcome, DeleteTarget, MAX_PROPOSED_DELETES, WriteCondition};
use cairn_storage_api::meta::record::VersionSelector;

use super::conditions::etag_or_unmatchable;
use super::delete_object::{BYPASS_GOVERNANCE_ACTION, map_delete_result, parse_modified_ms, submit_deletes};

/// Number of keys authorized before yielding to other tasks, since evaluating a large policy can be slow.
const KEYS_PER_YIELD: usize = 32;

/// The result of deleting one object.
type KeyResult = Result<DeleteOutcome, S3Error>;

/// The per-object results so far, which are added to the audit trail on drop so that they are logged even if the
/// request fails.
struct AuditedKeyResults<'a> {
    objects: &'a [ObjectToDelete],
    results: Vec<KeyResult>,
    trail: &'a AuditTrail,
}

impl Drop for AuditedKeyResults<'_> {
    fn drop(&mut self) {
        for (object, key_result) in self.objects.iter().zip(&self.results) {
            let key_result = key_result.as_ref().map_or_else(|error| Err(error.code), |_| Ok(()));
            self.trail.log_deleted_key(&object.key, object.version_id.as_deref(), key_result);
        }
    }
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjects.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let delete_request = {
        let document = request.read_verified_body(gateway).await?;
        DeleteRequest::parse(&document)?
    };
    // Reading the body may have taken long, so authorize the keys against fresh settings.
    access.refresh_bucket().await?;
    let results = Vec::with_capacity(delete_request.objects.len());
    let mut audited = AuditedKeyResults { objects: &delete_request.objects, results, trail: &request.trail };
    let key_results = &mut audited.results;
    let bypass_governance = requests_governance_bypass(&request.headers);
    let mut batch = DeleteBatch { bypass_governance, ..DeleteBatch::default() };
    for (number, object) in delete_request.objects.iter().enumerate() {
        if number % KEYS_PER_YIELD == KEYS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let mut target_result = authorize_delete_target(object, |action, version| {
            access.authorize_batch_entry_if_match(
                action,
                &object.key,
                version,
                object.etag.as_deref().map(trim_xml_whitespace),
            )?;
            if bypass_governance {
                access.authorize_batch_entry(BYPASS_GOVERNANCE_ACTION, &object.key, version)
            } else {
                Ok(())
            }
        });
        if let Ok((target, _)) = &target_result
            && target.has_precondition()
            && let Ok(version) = RequestedVersion::parse(object.version_id.as_deref())
            && let Err(error) = access.authorize_read_version(&target.key, &version).await
        {
            target_result = Err(error);
        }
        match target_result {
            Ok(target) => {
                batch.push(key_results.len(), target);
                // Placeholder until the batch's command returns.
                key_results.push(Err(Code::InternalError.into()));
                // Splitting is safe because DeleteObjects is not atomic in S3 either. Sending forgets the authorized
                // actions, so it must precede the next key's authorization.
                if batch.targets.len() == MAX_PROPOSED_DELETES {
                    let full_batch =
                        std::mem::replace(&mut batch, DeleteBatch { bypass_governance, ..DeleteBatch::default() });
                    full_batch.submit(&access, key_results).await?;
                }
            }
            Err(error) => key_results.push(Err(error)),
        }
    }
    batch.submit(&access, key_results).await?;
    Ok(build_response(&delete_request, key_results).into_response())
}

/// Validates and authorizes one entry of the request, and returns the object or version that it deletes.
fn authorize_delete_target(
    object: &ObjectToDelete,
    authorize: impl Fn(&'static str, &RequestedVersion) -> Result<(), S3Error>,
) -> Result<(DeleteTarget, VersionSelector), S3Error> {
    if object.key.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    let version = RequestedVersion::parse(object.version_id.as_deref())?;
    let action = if version == RequestedVersion::Current { "s3:DeleteObject" } else { "s3:DeleteObjectVersion" };
    authorize(action, &version)?;
    let selector = version.to_selector()?;
    if object.etag.is_some() || object.last_modified.is_some() || object.size.is_some() {
        // The outcome of a condition reveals information about the object, so it requires read permission.
        authorize(if version == RequestedVersion::Current { "s3:GetObject" } else { "s3:GetObjectVersion" }, &version)?;
    }
    let condition = match object.etag.as_deref().map(trim_xml_whitespace) {
        None => WriteCondition::Always,
        Some("*") => WriteCondition::Exists,
        Some(text) => WriteCondition::ETag(etag_or_unmatchable(text)),
    };
    let modified_ms = match &object.last_modified {
        None => None,
        Some(text) => Some(parse_modified_ms(text).ok_or(Code::InvalidArgument)?),
    };
    Ok((DeleteTarget { key: object.key.clone(), condition, modified_ms, size: object.size }, selector))
}

/// The objects that one Raft command deletes, with the index of each in the request.
#[derive(Default)]
struct DeleteBatch {
    request_indexes: Vec<usize>,
    targets: Vec<(DeleteTarget, VersionSelector)>,
    bypass_governance: bool,
}

impl DeleteBatch {
    fn push(&mut self, request_index: usize, target: (DeleteTarget, VersionSelector)) {
        self.request_indexes.push(request_index);
        self.targets.push(target);
    }

    async fn submit(self, access: &BucketAccess, key_results: &mut [KeyResult]) -> Result<(), S3Error> {
        if self.targets.is_empty() {
            return Ok(());
        }
        let results = submit_deletes(access, &self.targets, self.bypass_governance).await?;
        access.clear_extra_actions();
        for ((request_index, (target, _)), result) in self.request_indexes.iter().zip(&self.targets).zip(results) {
            if let Some(key_result) = key_results.get_mut(*request_index) {
                *key_result = map_delete_result(result, target);
            }
        }
        Ok(())
    }
}

fn build_response(delete_request: &DeleteRequest, key_results: &[KeyResult]) -> XmlDocument {
    let mut document = XmlDocument::with_capacity("DeleteResult", 128 * key_results.len());
    for (object, key_result) in delete_request.objects.iter().zip(key_results) {
        match key_result {
            Ok(_) if delete_request.quiet => {}
            Ok(deletion) => {
                write_key(document.open("Deleted"), &object.key);
                document.optional_element("VersionId", object.version_id.as_deref());
                if let DeleteOutcome::Removed { version, null, marker: true }
                | DeleteOutcome::Marked { version, null } = deletion
                {
                    let name = format_version_id(*version, *null);
                    document.text_element("DeleteMarker", "true").text_element("DeleteMarkerVersionId", &name);
                }
                document.close();
            }
            Err(error) => {
                write_key(document.open("Error"), &object.key);
                document.optional_element("VersionId", object.version_id.as_deref());
                document.text_element("Code", error.code.as_str()).text_element("Message", error.message()).close();
            }
        }
    }
    document
}

/// Writes a `Key` element. Characters that XML cannot represent (sent as references such as `&#x1;`) are replaced,
/// which can make keys look alike, so such a key is also written URL-encoded as `EncodedKey`.
fn write_key(document: &mut XmlDocument, key: &str) {
    document.text_element("Key", key);
    if !is_xml_representable(key) {
        document.encoded_element("EncodedKey", key, KeyEncoding::Url);
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::xml::{MAX_DELETE_BODY_LEN, MAX_DELETE_KEYS};
    use cairn_storage_base::types::VersionId;

    use super::*;

    fn object_to_delete(key: &str) -> ObjectToDelete {
        ObjectToDelete { key: key.to_owned(), ..ObjectToDelete::default() }
    }

    #[test]
    fn targets_are_built_from_the_request_entries() {
        let all = ObjectToDelete {
            etag: Some("\"37b51d194a7513e45b56f6524f2d51f2\"".into()),
            version_id: Some("null".into()),
            last_modified: Some("1994-11-06T08:49:37Z".into()),
            size: Some(3),
            ..object_to_delete("a")
        };
        let (full_target, selector) = authorize_delete_target(&all, |_, _| Ok(())).unwrap();
        assert_eq!(selector, VersionSelector::Null);
        assert!(matches!(full_target.condition, WriteCondition::ETag(_)));
        assert_eq!((full_target.size, full_target.modified_ms), (Some(3), Some(784_111_777_000)));
        let (plain, selector) = authorize_delete_target(&object_to_delete("a"), |_, _| Ok(())).unwrap();
        assert_eq!(selector, VersionSelector::Current);
        assert_eq!((plain.condition, plain.size, plain.modified_ms), (WriteCondition::Always, None, None));
        let any =
            authorize_delete_target(&ObjectToDelete { etag: Some("*".into()), ..object_to_delete("a") }, |_, _| Ok(()))
                .unwrap();
        assert_eq!(any.0.condition, WriteCondition::Exists);
    }

    #[test]
    fn an_invalid_entry_fails_only_its_own_key() {
        let code = |object: &ObjectToDelete| authorize_delete_target(object, |_, _| Ok(())).unwrap_err().code;
        assert_eq!(code(&object_to_delete(&"k".repeat(1_025))), Code::KeyTooLongError);
        assert_eq!(
            code(&ObjectToDelete { last_modified: Some("soon".into()), ..object_to_delete("a") }),
            Code::InvalidArgument
        );
        let version = Some("3sL4kqtJlcpXroDTDmJ.rmSpXd3dIbrHY".to_owned());
        assert_eq!(code(&ObjectToDelete { version_id: version, ..object_to_delete("a") }), Code::InvalidArgument);
    }

    #[test]
    fn a_denied_caller_learns_nothing_about_the_version() {
        let denied = |_: &str, _: &RequestedVersion| Err(Code::AccessDenied.into());
        let version = Some("3sL4kqtJlcpXroDTDmJ.rmSpXd3dIbrHY".to_owned());
        let error = authorize_delete_target(&ObjectToDelete { version_id: version, ..object_to_delete("a") }, denied)
            .unwrap_err();
        assert_eq!(error.code, Code::AccessDenied);
    }

    #[test]
    fn keys_that_xml_cannot_carry_stay_distinguishable() {
        let keys = ["a\u{1}", "a\u{2}", "a\u{fffd}"];
        let delete_request = DeleteRequest { objects: keys.map(object_to_delete).into(), quiet: true };
        let key_results = [(); 3].map(|()| Err(Code::PreconditionFailed.into()));
        let response = build_response(&delete_request, &key_results).finish();
        for fragment in ["<Key>a\u{fffd}</Key><EncodedKey>a%01<", "<Key>a\u{fffd}</Key><EncodedKey>a%02<"] {
            assert_eq!(response.matches(fragment).count(), 1, "{response}");
        }
        assert_eq!(response.matches("<Key>a\u{fffd}</Key><Code>").count(), 1, "{response}");
    }

    #[test]
    fn in_full_a_request_of_the_longest_keys_fits_however_they_are_escaped() {
        for byte in ["&amp;", "&quot;", "&#x26;", "&#127;"] {
            let key = byte.repeat(MAX_KEY_LEN);
            let version = "v".repeat(1_024);
            let etag = format!("&quot;{}-10000&quot;", "f".repeat(32));
            let more = "<LastModifiedTime>Fri, 03 Feb 2006 16:45:09 GMT</LastModifiedTime><Size>5497558138880</Size>";
            let object = format!(
                "<Object>\n  <Key>{key}</Key>\n  <VersionId>{version}</VersionId>\n  <ETag>{etag}</ETag>{more}</Object>\n"
            );
            let objects = object.repeat(MAX_DELETE_KEYS);
            let document = format!("<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{objects}</Delete>");
            assert!(document.len() <= MAX_DELETE_BODY_LEN, "{} bytes", document.len());
            let delete_request = DeleteRequest::parse(document.as_bytes()).unwrap();
            assert!(
                delete_request.objects.len() == MAX_DELETE_KEYS && delete_request.objects[999].key.len() == MAX_KEY_LEN
            );
        }
    }

    #[test]
    fn a_delete_marker_is_reported_whether_it_was_created_or_removed() {
        let version = VersionId { log_index: 7, position: 1 };
        let delete_request =
            DeleteRequest { objects: vec![object_to_delete("a"), object_to_delete("b")], quiet: false };
        let created = Ok(DeleteOutcome::Marked { version, null: false });
        let removed = Ok(DeleteOutcome::Removed { version, null: true, marker: true });
        let response = build_response(&delete_request, &[created, removed]).finish();
        for fragment in [
            format!("<Key>a</Key><DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>{version}<"),
            "<Key>b</Key><DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>null<".to_owned(),
        ] {
            assert!(response.contains(&fragment), "{response}");
        }
    }

    #[test]
    fn a_quiet_response_lists_only_errors() {
        let mut delete_request =
            DeleteRequest { objects: vec![object_to_delete("a&b"), object_to_delete("c")], quiet: false };
        let results = [Ok(DeleteOutcome::Nothing), Err(Code::PreconditionFailed.into())];
        let verbose = build_response(&delete_request, &results).finish();
        assert!(
            verbose.contains("<Deleted><Key>a&amp;b</Key></Deleted><Error><Key>c</Key><Code>PreconditionFailed</Code>")
        );
        delete_request.quiet = true;
        let quiet = build_response(&delete_request, &results).finish();
        assert!(!quiet.contains("Deleted") && quiet.contains("<Error><Key>c</Key>"));
    }
}
