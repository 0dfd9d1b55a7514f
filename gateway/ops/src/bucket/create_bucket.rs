//! CreateBucket, in three steps: the root Raft group reserves the name, the bucket's Raft group creates the bucket, and
//! the root group activates the name. An interrupted creation is resumed by the next request for that name.
//!
//! If CreateBucket succeeds, the bucket has all the settings that the request specified.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::gate::abac::check_bucket_tag_keys_distinct;
use cairn_gateway_core::gate::{AuthorizedPass, authorize_create_bucket, history, policy_allows_create_bucket};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::acl::{self, EXACT_OWNER_HEADER, ObjectOwnership};
pub use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_gateway_protocol::tags::{TagSet, TaggedResource};
use cairn_gateway_protocol::xml::CreateBucketConfiguration;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};
use cairn_storage_base::types::{ROOT_GROUP, UserId};
use http::{HeaderMap, HeaderValue, Response, header};

use super::free_name_if_deleting;

/// Maximum attempts to create a bucket while other requests delete a bucket of that name.
const MAX_ATTEMPTS: usize = 4;

pub async fn handle(gateway: &Gateway, _: AuthorizedPass, mut request: GatewayRequest) -> HandlerResult {
    bucket_name::validate(&request.bucket)?;
    let ignores_acl = |ownership, acl: &acl::RequestedAcl| gateway.ignores_acl(ownership, acl);
    let mut requested =
        RequestedBucket::from_headers(&request.headers, gateway.settings().object_ownership, ignores_acl)?;
    if let acl::RequestedAcl::Grants(acl_grants) = &requested.acl {
        gateway.check_grantees_exist(acl_grants).await?;
    }
    let mut configuration = {
        let document = request.read_verified_body(gateway).await?;
        CreateBucketConfiguration::parse(&document)?
    };
    requested.tags = TagSet::new(TaggedResource::Bucket, configuration.tags.take().unwrap_or_default())?;
    check_bucket_tag_keys_distinct(&requested.tags)?;
    let pass = authorize_create_bucket(gateway, &request, &requested.tags)?;
    let pass = pass.reauthorize_with_location(
        gateway,
        &request,
        &requested.tags,
        configuration.location_constraint.as_deref(),
    )?;
    let region = validated_bucket_region(gateway.settings(), configuration)?;
    for attempt in 0..MAX_ATTEMPTS {
        requested.is_first_attempt = attempt == 0;
        if try_create_bucket(gateway, pass, &request, &region, &requested).await? {
            return created_response(&request.bucket);
        }
    }
    Err(Code::OperationAborted.into())
}

/// Makes one attempt to create the bucket. Returns false if another request changed the bucket concurrently.
async fn try_create_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
    region: &str,
    requested: &RequestedBucket,
) -> Result<bool, S3Error> {
    let client = gateway.client(pass);
    // Clients such as rclone create a bucket before each upload, which must not poll all groups each time.
    if let Some(entry) = client.read(ROOT_GROUP, queries::Directory { name: request.bucket.clone() }).await? {
        return resume_or_reject_existing_name(gateway, pass, request, entry, requested).await;
    }
    let chosen = gateway.bucket_group_chooser().choose_group(client, &request.bucket).await;
    let chosen = chosen.ok_or(Code::ServiceUnavailable)?;
    let reserve = commands::ReserveBucket {
        name: request.bucket.clone(),
        owner: request.caller.owner,
        region: region.to_owned(),
        group: chosen.group,
    };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(entry)) => {
            return resume_or_reject_existing_name(gateway, pass, request, *entry, requested).await;
        }
        Err(Rejection::NoSuchUser) => {
            gateway.refresh_users().await;
            return Err(Code::AccessDenied.into());
        }
        Err(rejection) => return Err(log_unexpected_rejection(rejection)),
    };
    try_create_and_activate(gateway, pass, entry, requested).await
}

/// Handles a name that is already in the cluster's list of buckets: resumes the caller's interrupted creation,
/// completes an interrupted delete, or reports that the bucket exists. Returns false if the creation must be retried.
async fn resume_or_reject_existing_name(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
    entry: DirectoryEntry,
    requested: &RequestedBucket,
) -> Result<bool, S3Error> {
    let is_own_bucket = entry.owner == request.caller.owner;
    if entry.state == DirectoryState::Creating {
        return if is_own_bucket {
            try_create_and_activate(gateway, pass, entry, requested).await
        } else {
            Err(Code::BucketAlreadyExists.into())
        };
    }
    if free_name_if_deleting(gateway, pass, &entry).await? {
        return Ok(false);
    }
    if !is_own_bucket {
        // Clients such as rclone create the bucket before each upload, and continue only if their account owns it.
        // Never return 200 here: a client would apply its settings for a new bucket to another user's bucket.
        return Err(
            match !request.headers.contains_key(EXACT_OWNER_HEADER) && policy_allows_create_bucket(gateway, request)? {
                true => {
                    S3Error::with_message(Code::BucketAlreadyOwnedByYou, "The bucket already exists in this account.")
                }
                false => Code::BucketAlreadyExists.into(),
            },
        );
    }
    let values = read_initial_settings(gateway, pass, &entry).await?;
    if let Some((_, fork)) = values.iter().flatten().find(|(setting, _)| *setting == BucketSetting::Fork) {
        return Err(history::unfinished_fork_error(&entry.name, fork));
    }
    match gateway.settings().region == "us-east-1"
        && values.is_some_and(|values| requested.is_satisfied_by(&values, entry.owner))
    {
        true => Ok(true),
        false => Err(Code::BucketAlreadyOwnedByYou.into()),
    }
}

/// Creates the reserved bucket in its Raft group and activates the name. Each step may have been done already. Returns
/// false if the creation must be retried.
///
/// Another request may have started the creation with different settings. A response sent to that request must still
/// describe the bucket, and if that request never finishes, its settings must not take effect. So the bucket's settings
/// are never modified. Instead, if the bucket is not yet active, its name is released and a new bucket is created. Each
/// request releases the name at most once, so that two requests cannot livelock.
async fn try_create_and_activate(
    gateway: &Gateway,
    pass: AuthorizedPass,
    entry: DirectoryEntry,
    requested: &RequestedBucket,
) -> Result<bool, S3Error> {
    let bucket = BucketRecord::from(entry.clone());
    let command = match requested.encode_settings(entry.owner) {
        settings if settings.is_empty() => Command::CreateBucket { bucket },
        settings => Command::CreateBucketWith { bucket, settings },
    };
    match gateway.client(pass).submit(entry.group, command).await? {
        Ok(_) => {}
        // Created, sealed by a delete, and not yet freed.
        Err(Rejection::UnknownBucket) => {
            gateway.free_bucket_name(pass, &entry).await?;
            return Ok(false);
        }
        Err(rejection) => {
            tracing::error!(%rejection, bucket = entry.name, "metadata group rejected the creation of a bucket");
            return Err(Code::InternalError.into());
        }
    }
    let matches_request = read_initial_settings(gateway, pass, &entry)
        .await?
        .is_some_and(|values| values == requested.encode_settings(entry.owner));
    let name = entry.name.clone();
    let bucket = entry.id;
    let command = match matches_request {
        true => RootCommand::ActivateBucket { name, bucket },
        false if requested.is_first_attempt => RootCommand::GiveUpBucket { name, bucket },
        false => return Err(Code::OperationAborted.into()),
    };
    match gateway.submit_to_root(pass, command).await? {
        Ok(_) if matches_request => {
            gateway.invalidate_bucket(&entry.name);
            Ok(true)
        }
        // This request or another abandoned the bucket, so it is unreachable. If sealing fails, little space leaks.
        Ok(_) | Err(Rejection::UnknownBucket) => {
            drop(gateway.client(pass).submit(entry.group, Command::SealBucket { bucket: entry.id }).await);
            Ok(false)
        }
        // The bucket is already active.
        Err(_) => Ok(false),
    }
}

/// Fetches, from the bucket's Raft group, the settings that CreateBucket can set, and the one that marks an unfinished
/// fork. Returns `None` if the group has no such bucket.
async fn read_initial_settings(
    gateway: &Gateway,
    pass: AuthorizedPass,
    entry: &DirectoryEntry,
) -> Result<Option<Vec<(BucketSetting, Bytes)>>, S3Error> {
    let query = queries::BucketSettings { bucket: entry.id };
    let queries::BucketSettingValues { epoch, mut values } = gateway.client(pass).read(entry.group, query).await?;
    values
        .retain(|(setting, _)| RequestedBucket::INITIAL_SETTINGS.contains(setting) || *setting == BucketSetting::Fork);
    Ok(epoch.map(|_| values))
}

/// The requested settings of a new bucket.
struct RequestedBucket {
    ownership: ObjectOwnership,
    /// Whether the request sets `ownership` explicitly.
    has_explicit_ownership: bool,
    acl: acl::RequestedAcl,
    tags: TagSet,
    /// Whether Object Lock is enabled, which implies versioning.
    has_object_lock: bool,
    /// Whether this is the request's first attempt to create the bucket. If an unfinished CreateBucket has reserved the
    /// name with different [`Self::INITIAL_SETTINGS`], only the first attempt cancels that reservation; later ones fail
    /// with `OperationAborted`.
    is_first_attempt: bool,
}

impl RequestedBucket {
    fn from_headers(
        headers: &HeaderMap,
        default: ObjectOwnership,
        ignores_acl: impl Fn(ObjectOwnership, &acl::RequestedAcl) -> bool,
    ) -> Result<Self, S3Error> {
        let ownership = match headers.get("x-amz-object-ownership") {
            None => default,
            Some(name) => name.to_str().ok().and_then(ObjectOwnership::from_name).ok_or_else(|| {
                let name = String::from_utf8_lossy(name.as_bytes());
                let problem = format!("Invalid x-amz-object-ownership header: {name}");
                S3Error::with_message(Code::InvalidArgument, problem)
                    .with_detail("ArgumentName", "x-amz-object-ownership")
                    .with_detail("ArgumentValue", name)
            })?,
        };
        let acl = acl::RequestedAcl::from_headers(headers)?;
        if !ownership.enables_acls() && !acl.is_owner_only() && !ignores_acl(ownership, &acl) {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        let has_object_lock = match headers.get("x-amz-bucket-object-lock-enabled").map(HeaderValue::as_bytes) {
            None => false,
            Some(text) if text.eq_ignore_ascii_case(b"false") => false,
            Some(text) if text.eq_ignore_ascii_case(b"true") => true,
            Some(_) => {
                let name = "x-amz-bucket-object-lock-enabled";
                return Err(S3Error::new(Code::InvalidArgument).with_detail("ArgumentName", name));
            }
        };
        let has_explicit_ownership = headers.contains_key("x-amz-object-ownership");
        Ok(Self {
            ownership,
            has_explicit_ownership,
            acl,
            tags: TagSet::default(),
            has_object_lock,
            is_first_attempt: true,
        })
    }

    /// The settings that CreateBucket can set.
    const INITIAL_SETTINGS: [BucketSetting; 5] = [
        BucketSetting::OwnershipControls,
        BucketSetting::Acl,
        BucketSetting::Tagging,
        BucketSetting::Versioning,
        BucketSetting::ObjectLock,
    ];

    /// Returns the encoded settings for a new bucket of `owner`.
    fn encode_settings(&self, owner: UserId) -> Vec<(BucketSetting, Bytes)> {
        let acl_grants = match &self.acl {
            acl::RequestedAcl::Nothing => None,
            acl::RequestedAcl::Canned(canned) => canned.to_acl(owner, owner).encode_unless_default(owner),
            acl::RequestedAcl::Grants(acl_grants) => acl_grants.encode_unless_default(owner),
        };
        let acl_grants = acl_grants.filter(|_| self.ownership.enables_acls());
        let versioning = Bytes::from_static(b"Enabled");
        let lock = Bytes::from_static(b"{}");
        let if_lock_enabled = |value| self.has_object_lock.then_some(value);
        let values = [
            self.ownership.encode_unless_default(),
            acl_grants,
            self.tags.encode_unless_empty(),
            if_lock_enabled(versioning),
            if_lock_enabled(lock),
        ];
        let set = Self::INITIAL_SETTINGS.into_iter().zip(values);
        set.filter_map(|(setting, value)| Some((setting, value?))).collect()
    }

    /// Returns whether an existing bucket has every setting that the request specifies.
    fn is_satisfied_by(&self, values: &[(BucketSetting, Bytes)], owner: UserId) -> bool {
        let requested_settings = self.encode_settings(owner);
        let is_same = |setting| {
            let value_in =
                |values: &[(BucketSetting, Bytes)]| values.iter().find(|(candidate, _)| *candidate == setting).cloned();
            value_in(&requested_settings) == value_in(values)
        };
        let is_lockable = values.iter().any(|(setting, _)| *setting == BucketSetting::ObjectLock);
        (!self.has_object_lock || is_lockable)
            && (self.tags.is_empty() || is_same(BucketSetting::Tagging))
            && (!self.has_explicit_ownership || is_same(BucketSetting::OwnershipControls))
            && (self.acl == acl::RequestedAcl::Nothing || is_same(BucketSetting::Acl))
    }
}

/// Returns the new bucket's region, which is always the cluster's. If no region is configured, any location constraint
/// is accepted.
fn validated_bucket_region(
    settings: &GatewaySettings,
    configuration: CreateBucketConfiguration,
) -> Result<String, S3Error> {
    let cluster_region = settings.region.as_str();
    match configuration.location_constraint.as_deref() {
        None | Some("") => Ok(cluster_region.to_owned()),
        Some(_) if settings.any_region => Ok(cluster_region.to_owned()),
        Some("EU") if cluster_region == "eu-west-1" => Ok(cluster_region.to_owned()),
        Some(requested_region) if requested_region == cluster_region => Ok(cluster_region.to_owned()),
        Some(requested_region) => {
            Err(S3Error::new(Code::InvalidLocationConstraint).with_detail("LocationConstraint", requested_region))
        }
    }
}

fn created_response(name: &str) -> HandlerResult {
    let mut response = Response::new(Body::empty());
    if let Ok(location) = HeaderValue::from_str(&format!("/{name}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use cairn_gateway_testing::{InMemoryCluster, root_test_pass};
    use cairn_storage_api::meta::CommandOutcome;
    use cairn_storage_api::meta::Query;
    use cairn_storage_api::meta::QueryResponse;
    use cairn_storage_base::types::GroupId;

    use super::*;

    fn with_location_constraint(name: &str) -> CreateBucketConfiguration {
        CreateBucketConfiguration { location_constraint: Some(name.to_owned()), tags: None }
    }

    #[test]
    fn the_location_constraint_names_our_region_or_nothing() {
        let chosen = |region: &str| GatewaySettings {
            region: region.to_owned(),
            any_region: false,
            ..GatewaySettings::default()
        };
        assert_eq!(
            validated_bucket_region(&chosen("us-east-1"), CreateBucketConfiguration::default()).unwrap(),
            "us-east-1"
        );
        assert_eq!(validated_bucket_region(&chosen("eu-west-1"), with_location_constraint("EU")).unwrap(), "eu-west-1");
        assert_eq!(
            validated_bucket_region(&chosen("eu-west-1"), with_location_constraint("eu-west-1")).unwrap(),
            "eu-west-1"
        );
        let error = validated_bucket_region(&chosen("us-east-1"), with_location_constraint("eu-west-1")).unwrap_err();
        assert_eq!(error.code, Code::InvalidLocationConstraint);
        // No region is configured.
        assert_eq!(
            validated_bucket_region(&GatewaySettings::default(), with_location_constraint("eu-west-1")).unwrap(),
            "us-east-1"
        );
    }

    #[test]
    fn invalid_or_conflicting_bucket_headers_are_rejected() {
        let check = |name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))]);
            let requested = RequestedBucket::from_headers(&headers, ObjectOwnership::default(), |_, _| false);
            requested.map(|requested| requested.encode_settings(UserId([1; 16])).len()).map_err(|error| error.code)
        };
        assert_eq!(check("x-amz-object-ownership", "BucketOwnerEnforced"), Ok(0));
        assert_eq!(check("x-amz-object-ownership", "ObjectWriter"), Ok(1));
        assert_eq!(check("x-amz-acl", "private"), Ok(0));
        assert_eq!(check("x-amz-acl", "public-read"), Err(Code::InvalidBucketAclWithObjectOwnership));
        assert_eq!(check("x-amz-object-ownership", "x"), Err(Code::InvalidArgument));
        assert_eq!(check("x-amz-bucket-object-lock-enabled", "True"), Ok(2));
        assert_eq!(check("x-amz-bucket-object-lock-enabled", "yes"), Err(Code::InvalidArgument));
        assert_eq!(check("x-amz-bucket-object-lock-enabled", "false"), Ok(0));
    }

    const ACL_HEADERS: [(&str, &str); 2] = [("x-amz-object-ownership", "ObjectWriter"), ("x-amz-acl", "public-read")];

    /// Simulates a concurrent or interrupted creation: performs every step except activation.
    async fn create_without_activating(cluster: &InMemoryCluster, name: &str) -> DirectoryEntry {
        let owner = cluster.caller.id;
        let group = GroupId(1);
        let reserve = RootCommand::ReserveBucket { name: name.to_owned(), owner, region: String::new(), group };
        let reserved = cluster.gateway.root_command(root_test_pass(), reserve).await.unwrap();
        let Ok(CommandOutcome::Directory(entry)) = reserved else { panic!("{reserved:?}") };
        let headers = ACL_HEADERS.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
        let requested =
            RequestedBucket::from_headers(&HeaderMap::from_iter(headers), ObjectOwnership::default(), |_, _| false)
                .unwrap();
        let id = entry.id;
        let name = entry.name.clone();
        let region = String::new();
        let bucket = BucketRecord { id, name, owner, region, created_ms: 0, sealed: false };
        let command = Command::CreateBucketWith { bucket, settings: requested.encode_settings(owner) };
        cluster.gateway.client(root_test_pass()).command(group, command).await.unwrap().unwrap();
        entry
    }

    /// Performs the last step of a creation.
    async fn activate(cluster: &InMemoryCluster, entry: &DirectoryEntry) -> Result<CommandOutcome, Rejection> {
        let activate = RootCommand::ActivateBucket { name: entry.name.clone(), bucket: entry.id };
        cluster.gateway.root_command(root_test_pass(), activate).await.unwrap()
    }

    #[tokio::test]
    async fn a_half_created_bucket_with_other_settings_is_recreated_and_its_first_creator_fails() {
        let cluster = InMemoryCluster::new().await;
        let first = create_without_activating(&cluster, "half").await;
        cluster.send("PUT", "/half", &[], "").await.unwrap();
        assert_eq!(activate(&cluster, &first).await, Err(Rejection::UnknownBucket));
        let response = cluster.send("GET", "/half?ownershipControls", &[], "").await.unwrap();
        assert_eq!(response.xml_element_text("ObjectOwnership"), "BucketOwnerEnforced");
        let query = Query::Bucket { bucket: first.id };
        let abandoned_bucket = cluster.gateway.client(root_test_pass()).query(first.group, query).await.unwrap();
        assert_eq!(abandoned_bucket, QueryResponse::Bucket(None), "the abandoned bucket is gone");

        let second = create_without_activating(&cluster, "same").await;
        cluster.send("PUT", "/same", &ACL_HEADERS, "").await.unwrap();
        assert!(activate(&cluster, &second).await.is_ok(), "both requests created the same bucket");
    }

    #[tokio::test]
    async fn recreating_a_bucket_succeeds_only_with_matching_settings() {
        let cluster = InMemoryCluster::new().await;
        let first = create_without_activating(&cluster, "there").await;
        activate(&cluster, &first).await.unwrap();
        for headers in [&ACL_HEADERS[..], &ACL_HEADERS[..1], &[]] {
            cluster.send("PUT", "/there", headers, "").await.unwrap();
        }
        for other in [
            &[ACL_HEADERS[0], ("x-amz-acl", "public-read-write")][..],
            &[("x-amz-object-ownership", "BucketOwnerEnforced")],
        ] {
            assert_eq!(cluster.send_expecting_error("PUT", "/there", other, "").await, "BucketAlreadyOwnedByYou");
        }
    }
}
