//! DeleteObjects: up to 1,000 keys in one request, each with a result of its own.

use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::wants_bypass;
use cairn_gateway_protocol::operation::{MAX_KEY_LEN, Version, version_name};
use cairn_gateway_protocol::xml::{DeleteRequest, Document, Encoding, ObjectToDelete, can_carry, trim};
use cairn_storage_api::meta::command::{DeleteTarget, Deletion, MAX_PROPOSED_DELETES, WriteCondition};
use cairn_storage_api::meta::record::VersionSelector;

use super::conditions::etag_or_unmatchable;
use super::delete_object::{BYPASS, check_outcome, modified_ms, send};

/// Number of keys authorized before yielding to other tasks, since evaluating a large policy can be slow.
const KEYS_PER_YIELD: usize = 32;

/// The result of deleting one object.
type KeyResult = Result<Deletion, S3Error>;

/// The per-object results so far, which are added to the audit trail on drop so that they are logged even if the
/// request fails.
struct KeyResults<'a> {
    of: &'a [ObjectToDelete],
    known: Vec<KeyResult>,
    trail: &'a Trail,
}

impl Drop for KeyResults<'_> {
    fn drop(&mut self) {
        for (object, key_result) in self.of.iter().zip(&self.known) {
            let key_result = key_result.as_ref().map_or_else(|error| Err(error.code), |_| Ok(()));
            self.trail.key(&object.key, object.version_id.as_deref(), key_result);
        }
    }
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjects.html>
pub async fn handle(access: Access, mut request: Request) -> Reply {
    let gateway = access.gateway();
    let asked = {
        let document = request.read_document(gateway).await?;
        DeleteRequest::parse(&document)?
    };
    // Reading the body may have taken long, so authorize the keys against fresh settings.
    access.settings().await?;
    let known = Vec::with_capacity(asked.objects.len());
    let mut audited = KeyResults { of: &asked.objects, known, trail: &request.trail };
    let key_results = &mut audited.known;
    let bypass = wants_bypass(&request.headers);
    let mut batch = Batch { bypass, ..Batch::default() };
    for (number, object) in asked.objects.iter().enumerate() {
        if number % KEYS_PER_YIELD == KEYS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let mut checked = target(object, |action, version| {
            access.authorize_batch_entry_if_match(action, &object.key, version, object.etag.as_deref().map(trim))?;
            if bypass { access.allow(BYPASS, &object.key, version) } else { Ok(()) }
        });
        if let Ok((target, _)) = &checked
            && target.demands()
            && let Ok(version) = Version::parse(object.version_id.as_deref())
            && let Err(error) = access.admit_to_read_version(&target.key, &version).await
        {
            checked = Err(error);
        }
        match checked {
            Ok(target) => {
                batch.push(key_results.len(), target);
                // Placeholder until the batch's command returns.
                key_results.push(Err(Code::InternalError.into()));
                // Splitting is safe because DeleteObjects is not atomic in S3 either. Sending forgets the authorized
                // actions, so it must precede the next key's authorization.
                if batch.targets.len() == MAX_PROPOSED_DELETES {
                    let full = std::mem::replace(&mut batch, Batch { bypass, ..Batch::default() });
                    full.send(&access, key_results).await?;
                }
            }
            Err(error) => key_results.push(Err(error)),
        }
    }
    batch.send(&access, key_results).await?;
    Ok(build_response(&asked, key_results).reply())
}

/// Validates and authorizes one entry of the request, and returns the object or version that it deletes.
fn target(
    object: &ObjectToDelete,
    authorize: impl Fn(&'static str, &Version) -> Result<(), S3Error>,
) -> Result<(DeleteTarget, VersionSelector), S3Error> {
    if object.key.len() > MAX_KEY_LEN {
        return Err(Code::KeyTooLongError.into());
    }
    let version = Version::parse(object.version_id.as_deref())?;
    let action = if version == Version::Current { "s3:DeleteObject" } else { "s3:DeleteObjectVersion" };
    authorize(action, &version)?;
    let which = version.which()?;
    if object.etag.is_some() || object.last_modified.is_some() || object.size.is_some() {
        // The outcome of a condition reveals information about the object, so it requires read permission.
        authorize(if version == Version::Current { "s3:GetObject" } else { "s3:GetObjectVersion" }, &version)?;
    }
    let condition = match object.etag.as_deref().map(trim) {
        None => WriteCondition::Always,
        Some("*") => WriteCondition::Exists,
        Some(text) => WriteCondition::ETag(etag_or_unmatchable(text)),
    };
    let modified_ms = match &object.last_modified {
        None => None,
        Some(text) => Some(modified_ms(text).ok_or(Code::InvalidArgument)?),
    };
    Ok((DeleteTarget { key: object.key.clone(), condition, modified_ms, size: object.size }, which))
}

/// The objects that one Raft command deletes, with the index of each in the request.
#[derive(Default)]
struct Batch {
    places: Vec<usize>,
    targets: Vec<(DeleteTarget, VersionSelector)>,
    bypass: bool,
}

impl Batch {
    fn push(&mut self, place: usize, target: (DeleteTarget, VersionSelector)) {
        self.places.push(place);
        self.targets.push(target);
    }

    async fn send(self, access: &Access, key_results: &mut [KeyResult]) -> Result<(), S3Error> {
        if self.targets.is_empty() {
            return Ok(());
        }
        let results = send(access, &self.targets, self.bypass).await?;
        access.done();
        for ((place, (target, _)), result) in self.places.iter().zip(&self.targets).zip(results) {
            if let Some(key_result) = key_results.get_mut(*place) {
                *key_result = check_outcome(result, target);
            }
        }
        Ok(())
    }
}

fn build_response(asked: &DeleteRequest, key_results: &[KeyResult]) -> Document {
    let mut document = Document::with_capacity("DeleteResult", 128 * key_results.len());
    for (object, key_result) in asked.objects.iter().zip(key_results) {
        match key_result {
            Ok(_) if asked.quiet => {}
            Ok(deletion) => {
                write_key(document.open("Deleted"), &object.key);
                document.text_opt("VersionId", object.version_id.as_deref());
                if let Deletion::Removed { version, null, marker: true } | Deletion::Marked { version, null } = deletion
                {
                    let name = version_name(*version, *null);
                    document.text("DeleteMarker", "true").text("DeleteMarkerVersionId", &name);
                }
                document.close();
            }
            Err(error) => {
                write_key(document.open("Error"), &object.key);
                document.text_opt("VersionId", object.version_id.as_deref());
                document.text("Code", error.code.as_str()).text("Message", error.message()).close();
            }
        }
    }
    document
}

/// Writes a `Key` element. Characters that XML cannot represent (sent as references such as `&#x1;`) are replaced,
/// which can make keys look alike, so such a key is also written URL-encoded as `EncodedKey`.
fn write_key(document: &mut Document, key: &str) {
    document.text("Key", key);
    if !can_carry(key) {
        document.encoded("EncodedKey", key, Encoding::Url);
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::xml::{MAX_DELETE_BODY_LEN, MAX_DELETE_KEYS};
    use cairn_storage_base::types::VersionId;

    use super::*;

    fn object(key: &str) -> ObjectToDelete {
        ObjectToDelete { key: key.to_owned(), ..ObjectToDelete::default() }
    }

    #[test]
    fn targets_are_built_from_the_request_entries() {
        let all = ObjectToDelete {
            etag: Some("\"37b51d194a7513e45b56f6524f2d51f2\"".into()),
            version_id: Some("null".into()),
            last_modified: Some("1994-11-06T08:49:37Z".into()),
            size: Some(3),
            ..object("a")
        };
        let (made, which) = target(&all, |_, _| Ok(())).unwrap();
        assert_eq!(which, VersionSelector::Null);
        assert!(matches!(made.condition, WriteCondition::ETag(_)));
        assert_eq!((made.size, made.modified_ms), (Some(3), Some(784_111_777_000)));
        let (plain, which) = target(&object("a"), |_, _| Ok(())).unwrap();
        assert_eq!(which, VersionSelector::Current);
        assert_eq!((plain.condition, plain.size, plain.modified_ms), (WriteCondition::Always, None, None));
        let any = target(&ObjectToDelete { etag: Some("*".into()), ..object("a") }, |_, _| Ok(())).unwrap();
        assert_eq!(any.0.condition, WriteCondition::Exists);
    }

    #[test]
    fn an_invalid_entry_fails_only_its_own_key() {
        let code = |object: &ObjectToDelete| target(object, |_, _| Ok(())).unwrap_err().code;
        assert_eq!(code(&object(&"k".repeat(1_025))), Code::KeyTooLongError);
        assert_eq!(code(&ObjectToDelete { last_modified: Some("soon".into()), ..object("a") }), Code::InvalidArgument);
        let version = Some("3sL4kqtJlcpXroDTDmJ.rmSpXd3dIbrHY".to_owned());
        assert_eq!(code(&ObjectToDelete { version_id: version, ..object("a") }), Code::InvalidArgument);
    }

    #[test]
    fn a_denied_caller_learns_nothing_about_the_version() {
        let denied = |_: &str, _: &Version| Err(Code::AccessDenied.into());
        let version = Some("3sL4kqtJlcpXroDTDmJ.rmSpXd3dIbrHY".to_owned());
        let error = target(&ObjectToDelete { version_id: version, ..object("a") }, denied).unwrap_err();
        assert_eq!(error.code, Code::AccessDenied);
    }

    #[test]
    fn keys_that_xml_cannot_carry_are_told_apart() {
        let keys = ["a\u{1}", "a\u{2}", "a\u{fffd}"];
        let asked = DeleteRequest { objects: keys.map(object).into(), quiet: true };
        let key_results = [(); 3].map(|()| Err(Code::PreconditionFailed.into()));
        let answer = build_response(&asked, &key_results).finish();
        for shown in ["<Key>a\u{fffd}</Key><EncodedKey>a%01<", "<Key>a\u{fffd}</Key><EncodedKey>a%02<"] {
            assert_eq!(answer.matches(shown).count(), 1, "{answer}");
        }
        assert_eq!(answer.matches("<Key>a\u{fffd}</Key><Code>").count(), 1, "{answer}");
    }

    #[test]
    fn in_full_the_longest_keys_fit_in_whichever_way_they_are_written() {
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
            let asked = DeleteRequest::parse(document.as_bytes()).unwrap();
            assert!(asked.objects.len() == MAX_DELETE_KEYS && asked.objects[999].key.len() == MAX_KEY_LEN);
        }
    }

    #[test]
    fn a_delete_marker_is_named_whether_it_is_new_or_gone() {
        let version = VersionId { log_index: 7, position: 1 };
        let asked = DeleteRequest { objects: vec![object("a"), object("b")], quiet: false };
        let made = Ok(Deletion::Marked { version, null: false });
        let removed = Ok(Deletion::Removed { version, null: true, marker: true });
        let answer = build_response(&asked, &[made, removed]).finish();
        for shown in [
            format!("<Key>a</Key><DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>{version}<"),
            "<Key>b</Key><DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>null<".to_owned(),
        ] {
            assert!(answer.contains(&shown), "{answer}");
        }
    }

    #[test]
    fn a_quiet_response_lists_only_errors() {
        let mut asked = DeleteRequest { objects: vec![object("a&b"), object("c")], quiet: false };
        let results = [Ok(Deletion::Nothing), Err(Code::PreconditionFailed.into())];
        let loud = build_response(&asked, &results).finish();
        assert!(
            loud.contains("<Deleted><Key>a&amp;b</Key></Deleted><Error><Key>c</Key><Code>PreconditionFailed</Code>")
        );
        asked.quiet = true;
        let quiet = build_response(&asked, &results).finish();
        assert!(!quiet.contains("Deleted") && quiet.contains("<Error><Key>c</Key>"));
    }
}
