//! CreateBucket, in three steps: the root Raft group reserves the name, the bucket's Raft group creates the bucket, and
//! the root group activates the name. An interrupted creation is resumed by the next request for that name.
//!
//! If CreateBucket succeeds, the bucket has all the settings that the request asked for.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::gate::abac::check_bucket_tags;
use cairn_gateway_core::gate::{Pass, admit_to_new_bucket, history, policy_allows_creating};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::settings::Settings;
use cairn_gateway_protocol::acl::{self, EXACT_OWNER, Ownership};
pub use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_gateway_protocol::xml::CreateBucketConfiguration;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};
use cairn_storage_base::types::{GroupId, UserId};
use http::{HeaderMap, HeaderValue, Response, header};

use super::free_if_sealed;

/// Maximum attempts to create a bucket while other requests delete a bucket of that name.
const ATTEMPTS: usize = 4;

pub async fn handle(gateway: &Gateway, _: Pass, mut request: Request) -> Reply {
    if !bucket_name::is_valid(&request.bucket) {
        return Err(S3Error::new(Code::InvalidBucketName).detail("BucketName", request.bucket));
    }
    let ignores_acl = |ownership, acl: &acl::Asked| gateway.ignores_acl(ownership, acl);
    let mut requested = NewBucket::from_headers(&request.headers, gateway.settings().object_ownership, ignores_acl)?;
    if let acl::Asked::Grants(list) = &requested.acl {
        gateway.check_grantees(list).await?;
    }
    let mut configuration = {
        let document = request.read_document(gateway).await?;
        CreateBucketConfiguration::parse(&document)?
    };
    requested.tags = Tags::new(Of::Bucket, configuration.tags.take().unwrap_or_default())?;
    check_bucket_tags(&requested.tags)?;
    let pass = admit_to_new_bucket(gateway, &request, &requested.tags)?;
    let pass = pass.with_location(gateway, &request, &requested.tags, configuration.location_constraint.as_deref())?;
    let region = region(gateway.settings(), configuration)?;
    for attempt in 0..ATTEMPTS {
        requested.is_first = attempt == 0;
        if create(gateway, pass, &request, &region, &requested).await? {
            return created(&request.bucket);
        }
    }
    Err(Code::OperationAborted.into())
}

/// Makes one attempt to create the bucket. Returns false if another request changed the bucket concurrently.
async fn create(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
    region: &str,
    requested: &NewBucket,
) -> Result<bool, S3Error> {
    let reserve = commands::ReserveBucket {
        name: request.bucket.clone(),
        owner: request.caller.owner,
        region: region.to_owned(),
        group: choose_group(gateway, pass, &request.bucket)?,
    };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(entry)) => return taken(gateway, pass, request, *entry, requested).await,
        Err(Rejection::NoSuchUser) => {
            gateway.refresh_users().await;
            return Err(Code::AccessDenied.into());
        }
        Err(rejection) => return Err(unexpected_rejection(rejection)),
    };
    finish(gateway, pass, entry, requested).await
}

/// Handles a name that is already in the cluster's list of buckets: resumes the caller's interrupted creation,
/// completes an interrupted delete, or reports that the bucket exists. Returns false if the creation must be retried.
async fn taken(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
    entry: DirectoryEntry,
    requested: &NewBucket,
) -> Result<bool, S3Error> {
    let own = entry.owner == request.caller.owner;
    if entry.state == DirectoryState::Creating {
        return if own { finish(gateway, pass, entry, requested).await } else { Err(Code::BucketAlreadyExists.into()) };
    }
    if free_if_sealed(gateway, pass, &entry).await? {
        return Ok(false);
    }
    if !own {
        // Clients such as rclone create the bucket before each upload, and continue only if their account owns it.
        // Never return 200 here: a client would apply its settings for a new bucket to another user's bucket.
        return Err(match !request.headers.contains_key(EXACT_OWNER) && policy_allows_creating(gateway, request)? {
            true => S3Error::with(Code::BucketAlreadyOwnedByYou, "The bucket already exists in this account."),
            false => Code::BucketAlreadyExists.into(),
        });
    }
    let values = settings(gateway, pass, &entry).await?;
    if let Some((_, fork)) = values.iter().flatten().find(|(setting, _)| *setting == Setting::Fork) {
        return Err(history::unfinished(&entry.name, fork));
    }
    match gateway.settings().region == "us-east-1"
        && values.is_some_and(|values| requested.is_met_by(&values, entry.owner))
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
async fn finish(gateway: &Gateway, pass: Pass, entry: DirectoryEntry, requested: &NewBucket) -> Result<bool, S3Error> {
    let bucket = BucketRecord::from(entry.clone());
    let command = match requested.settings(entry.owner) {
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
    let is_as_asked =
        settings(gateway, pass, &entry).await?.is_some_and(|values| values == requested.settings(entry.owner));
    let (name, bucket) = (entry.name.clone(), entry.id);
    let command = match is_as_asked {
        true => RootCommand::ActivateBucket { name, bucket },
        false if requested.is_first => RootCommand::GiveUpBucket { name, bucket },
        false => return Err(Code::OperationAborted.into()),
    };
    match gateway.submit_to_root(pass, command).await? {
        Ok(_) if is_as_asked => {
            gateway.forget_bucket(&entry.name);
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
async fn settings(
    gateway: &Gateway,
    pass: Pass,
    entry: &DirectoryEntry,
) -> Result<Option<Vec<(Setting, Bytes)>>, S3Error> {
    let query = queries::BucketSettings { bucket: entry.id };
    let queries::Settings { epoch, mut values } = gateway.client(pass).read(entry.group, query).await?;
    values.retain(|(setting, _)| NewBucket::SETTINGS.contains(setting) || *setting == Setting::Fork);
    Ok(epoch.map(|_| values))
}

/// Chooses the Raft group that will store the bucket's metadata, by hashing the bucket's name.
fn choose_group(gateway: &Gateway, pass: Pass, name: &str) -> Result<GroupId, S3Error> {
    let groups: Vec<GroupId> = gateway.client(pass).map().metadata_groups().collect();
    let hash = blake3::hash(name.as_bytes());
    let number = u64::from_le_bytes(hash.as_bytes()[..8].try_into().unwrap_or_default());
    let count = u64::try_from(groups.len()).unwrap_or(u64::MAX);
    let chosen = number.checked_rem(count).and_then(|at| groups.get(usize::try_from(at).ok()?));
    chosen.copied().ok_or_else(|| Code::ServiceUnavailable.into())
}

/// The requested settings of a new bucket.
struct NewBucket {
    ownership: Ownership,
    /// Whether the request sets `ownership` explicitly.
    has_explicit_ownership: bool,
    acl: acl::Asked,
    tags: Tags,
    /// Whether Object Lock is enabled, which implies versioning.
    lockable: bool,
    /// Whether this is the request's first attempt to create the bucket. If an unfinished CreateBucket has reserved the
    /// name with different [`Self::SETTINGS`], only the first attempt cancels that reservation; later ones fail with
    /// `OperationAborted`.
    is_first: bool,
}

impl NewBucket {
    fn from_headers(
        headers: &HeaderMap,
        default: Ownership,
        ignores_acl: impl Fn(Ownership, &acl::Asked) -> bool,
    ) -> Result<Self, S3Error> {
        let ownership = match headers.get("x-amz-object-ownership") {
            None => default,
            Some(name) => name.to_str().ok().and_then(Ownership::named).ok_or_else(|| {
                let name = String::from_utf8_lossy(name.as_bytes());
                let problem = format!("Invalid x-amz-object-ownership header: {name}");
                S3Error::with(Code::InvalidArgument, problem)
                    .detail("ArgumentName", "x-amz-object-ownership")
                    .detail("ArgumentValue", name)
            })?,
        };
        let acl = acl::Asked::from_headers(headers)?;
        if !ownership.has_acls() && !acl.is_owners() && !ignores_acl(ownership, &acl) {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        let lockable = match headers.get("x-amz-bucket-object-lock-enabled").map(HeaderValue::as_bytes) {
            None => false,
            Some(text) if text.eq_ignore_ascii_case(b"false") => false,
            Some(text) if text.eq_ignore_ascii_case(b"true") => true,
            Some(_) => {
                let name = "x-amz-bucket-object-lock-enabled";
                return Err(S3Error::new(Code::InvalidArgument).detail("ArgumentName", name));
            }
        };
        let has_explicit_ownership = headers.contains_key("x-amz-object-ownership");
        Ok(Self { ownership, has_explicit_ownership, acl, tags: Tags::default(), lockable, is_first: true })
    }

    /// The settings that CreateBucket can set.
    const SETTINGS: [Setting; 5] =
        [Setting::OwnershipControls, Setting::Acl, Setting::Tagging, Setting::Versioning, Setting::ObjectLock];

    /// Returns the encoded settings for a new bucket of `owner`.
    fn settings(&self, owner: UserId) -> Vec<(Setting, Bytes)> {
        let list = match &self.acl {
            acl::Asked::Nothing => None,
            acl::Asked::Canned(canned) => canned.list(owner, owner).encode(owner),
            acl::Asked::Grants(list) => list.encode(owner),
        };
        let list = list.filter(|_| self.ownership.has_acls());
        let (versioning, lock) = (Bytes::from_static(b"Enabled"), Bytes::from_static(b"{}"));
        let locked = |value| self.lockable.then_some(value);
        let values = [self.ownership.encode(), list, self.tags.encode(), locked(versioning), locked(lock)];
        let set = Self::SETTINGS.into_iter().zip(values);
        set.filter_map(|(setting, value)| Some((setting, value?))).collect()
    }

    /// Returns whether an existing bucket has every setting that the request specifies.
    fn is_met_by(&self, values: &[(Setting, Bytes)], owner: UserId) -> bool {
        let wanted = self.settings(owner);
        let is_same = |setting| {
            let of = |values: &[(Setting, Bytes)]| values.iter().find(|(own, _)| *own == setting).cloned();
            of(&wanted) == of(values)
        };
        let is_lockable = values.iter().any(|(setting, _)| *setting == Setting::ObjectLock);
        (!self.lockable || is_lockable)
            && (self.tags.is_empty() || is_same(Setting::Tagging))
            && (!self.has_explicit_ownership || is_same(Setting::OwnershipControls))
            && (self.acl == acl::Asked::Nothing || is_same(Setting::Acl))
    }
}

/// Returns the new bucket's region, which is always the cluster's. If no region is configured, any location constraint
/// is accepted.
fn region(settings: &Settings, configuration: CreateBucketConfiguration) -> Result<String, S3Error> {
    let ours = settings.region.as_str();
    match configuration.location_constraint.as_deref() {
        None | Some("") => Ok(ours.to_owned()),
        Some(_) if settings.any_region => Ok(ours.to_owned()),
        Some("EU") if ours == "eu-west-1" => Ok(ours.to_owned()),
        Some(asked) if asked == ours => Ok(ours.to_owned()),
        Some(asked) => Err(S3Error::new(Code::InvalidLocationConstraint).detail("LocationConstraint", asked)),
    }
}

fn created(name: &str) -> Reply {
    let mut response = Response::new(Body::empty());
    if let Ok(location) = HeaderValue::from_str(&format!("/{name}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use cairn_gateway_testing::{Cluster, test_pass};
    use cairn_storage_api::meta::Answer;
    use cairn_storage_api::meta::Outcome;
    use cairn_storage_api::meta::Query;

    use super::*;

    fn constraint(name: &str) -> CreateBucketConfiguration {
        CreateBucketConfiguration { location_constraint: Some(name.to_owned()), tags: None }
    }

    #[test]
    fn the_location_constraint_names_our_region_or_nothing() {
        let chosen = |region: &str| Settings { region: region.to_owned(), any_region: false, ..Settings::default() };
        assert_eq!(region(&chosen("us-east-1"), CreateBucketConfiguration::default()).unwrap(), "us-east-1");
        assert_eq!(region(&chosen("eu-west-1"), constraint("EU")).unwrap(), "eu-west-1");
        assert_eq!(region(&chosen("eu-west-1"), constraint("eu-west-1")).unwrap(), "eu-west-1");
        let error = region(&chosen("us-east-1"), constraint("eu-west-1")).unwrap_err();
        assert_eq!(error.code, Code::InvalidLocationConstraint);
        // No region is configured.
        assert_eq!(region(&Settings::default(), constraint("eu-west-1")).unwrap(), "us-east-1");
    }

    #[test]
    fn invalid_or_conflicting_bucket_headers_are_rejected() {
        let check = |name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))]);
            let requested = NewBucket::from_headers(&headers, Ownership::default(), |_, _| false);
            requested.map(|requested| requested.settings(UserId([1; 16])).len()).map_err(|error| error.code)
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

    const LISTS: [(&str, &str); 2] = [("x-amz-object-ownership", "ObjectWriter"), ("x-amz-acl", "public-read")];

    /// Simulates a concurrent or interrupted creation: performs every step except activation.
    async fn begin(cluster: &Cluster, name: &str) -> DirectoryEntry {
        let (owner, group) = (cluster.caller.id, GroupId(1));
        let reserve = RootCommand::ReserveBucket { name: name.to_owned(), owner, region: String::new(), group };
        let reserved = cluster.gateway.root_command(test_pass(), reserve).await.unwrap();
        let Ok(Outcome::Directory(entry)) = reserved else { panic!("{reserved:?}") };
        let headers = LISTS.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
        let requested =
            NewBucket::from_headers(&HeaderMap::from_iter(headers), Ownership::default(), |_, _| false).unwrap();
        let (id, name, region) = (entry.id, entry.name.clone(), String::new());
        let bucket = BucketRecord { id, name, owner, region, created_ms: 0, sealed: false };
        let command = Command::CreateBucketWith { bucket, settings: requested.settings(owner) };
        cluster.gateway.client(test_pass()).command(group, command).await.unwrap().unwrap();
        entry
    }

    /// Performs the last step of a creation.
    async fn activate(cluster: &Cluster, entry: &DirectoryEntry) -> Result<Outcome, Rejection> {
        let activate = RootCommand::ActivateBucket { name: entry.name.clone(), bucket: entry.id };
        cluster.gateway.root_command(test_pass(), activate).await.unwrap()
    }

    #[tokio::test]
    async fn a_half_created_bucket_with_other_settings_is_recreated_and_its_first_creator_fails() {
        let cluster = Cluster::new().await;
        let first = begin(&cluster, "half").await;
        cluster.send("PUT", "/half", &[], "").await.unwrap();
        assert_eq!(activate(&cluster, &first).await, Err(Rejection::UnknownBucket));
        let shown = cluster.send("GET", "/half?ownershipControls", &[], "").await.unwrap();
        assert_eq!(shown.element("ObjectOwnership"), "BucketOwnerEnforced");
        let query = Query::Bucket { bucket: first.id };
        let left = cluster.gateway.client(test_pass()).query(first.group, query).await.unwrap();
        assert_eq!(left, Answer::Bucket(None), "the abandoned bucket is gone");

        let second = begin(&cluster, "same").await;
        cluster.send("PUT", "/same", &LISTS, "").await.unwrap();
        assert!(activate(&cluster, &second).await.is_ok(), "both requests created the same bucket");
    }

    #[tokio::test]
    async fn recreating_a_bucket_succeeds_only_with_matching_settings() {
        let cluster = Cluster::new().await;
        let first = begin(&cluster, "there").await;
        activate(&cluster, &first).await.unwrap();
        for headers in [&LISTS[..], &LISTS[..1], &[]] {
            cluster.send("PUT", "/there", headers, "").await.unwrap();
        }
        for other in
            [&[LISTS[0], ("x-amz-acl", "public-read-write")][..], &[("x-amz-object-ownership", "BucketOwnerEnforced")]]
        {
            assert_eq!(cluster.fail("PUT", "/there", other, "").await, "BucketAlreadyOwnedByYou");
        }
    }
}
