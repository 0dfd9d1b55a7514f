use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_data::{DataPath, DataSettings};
use cairn_gateway_policy::{self as policy, Context, Owner, Principal};
use cairn_gateway_protocol::acl::{Acl, Asked};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Version};
use cairn_gateway_protocol::table::ROWS;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::client::{Client, CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::query::{ObjectAnswer, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{Label, Setting, UploadRecord, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{Answer, Command, Envelope, Query};
use cairn_storage_base::types::{BucketId, GroupId, UserId};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::HeaderValue;

use super::generate_test::Generator;
use super::{access as old_access, decide as old_decide, evaluation as old};
use crate::audit::Audit;
use crate::bucket::Bucket;
use crate::gate::access::{self as new_access, AccessScope};
use crate::gate::evaluation::{self as new, ObjectFacts, UploadInitiator};
use crate::gate::request_context::RequestContext;
use crate::gateway::Gateway;
use crate::identity::{ACCOUNT, BucketCreation, Caller};
use crate::testing::{self, Fake, request_of};

const CASES: usize = 100_000;

#[derive(Default, Debug)]
struct Tally(BTreeMap<String, usize>);

impl Tally {
    fn add(&mut self, name: impl Into<String>) {
        *self.0.entry(name.into()).or_default() += 1;
    }

    fn add_decision(&mut self, allowed: bool, because: &str) {
        self.add(if allowed {
            "allow"
        } else if because.ends_with("denies it") {
            "explicit deny"
        } else {
            "implicit deny"
        });
    }

    fn assert_mixed(&self) {
        println!("{self:?}");
        for outcome in ["allow", "explicit deny", "implicit deny"] {
            assert!(self.0[outcome] > CASES / 10, "{self:?}");
        }
    }
}

/// Asserts that both calls return the same, and ask for the condition values equally often.
macro_rules! assert_same {
    ($case:expr, $calls:expr, $old:expr, $new:expr) => {{
        let old = (format!("{:?}", $old), $calls.take());
        assert_eq!(old, (format!("{:?}", $new), $calls.take()), "case {}", $case);
    }};
}

#[test]
fn old_and_new_evaluation_agree() {
    let mut generator = Generator::new(1);
    let mut tally = Tally::default();
    for case in 0..CASES {
        let owner = generator.user();
        let bucket = &Bucket::with(owner, &generator.bucket_settings(owner));
        let (caller, action, key) = (&*generator.caller(), generator.action(), generator.key());
        let record = generator.object();
        let acl = &Acl::decode(record.attributes.label(Label::Acl), record.owner);
        let tags = &generator.tags();
        let (old_object, new_object) = ((record.owner, acl, tags), ObjectFacts { owner: record.owner, acl, tags });
        let mut values = RequestContext::from(None).of_source(generator.version()).context(&[]);
        values.push("s3:requestobjecttag/c", generator.pick(&["k", "secret"]));
        let calls = Cell::new(0);
        let context = || {
            calls.set(calls.get() + 1);
            &values
        };

        let is_read = generator.chance(60);
        let (old_known, new_known) = (is_read.then_some(old_object), is_read.then_some(new_object));
        let explained = new::explain(caller, action, bucket, key, new_known, &values);
        tally.add_decision(explained.allowed, &explained.because);
        for reason in ["root", "owns", "ACL", "grant of", "some keys", "narrows", "of the groups", "bucket's policy"] {
            if explained.because.contains(reason) {
                tally.add(format!("reason: {reason}"));
            }
        }
        assert_same!(case, calls, old::explain(caller, action, bucket, (key, old_known), &values), explained);
        let (initiated, initiator) = generator.pick(&[
            (None, UploadInitiator::Unknown),
            (Some(true), UploadInitiator::Caller),
            (Some(false), UploadInitiator::OtherUser),
        ]);
        assert_same!(
            case,
            calls,
            old::of_upload(caller, action, bucket, (key, initiated), context, None),
            new::of_upload(caller, action, bucket, key, initiator, context, None)
        );
        assert_same!(
            case,
            calls,
            old::of_object(caller, action, bucket, (key, old_object), context, None),
            new::of_object(caller, action, bucket, key, new_object, context, None)
        );
        assert_same!(
            case,
            calls,
            old::is_denied(caller, action, bucket, (key, old_known), context),
            new::is_denied(caller, action, bucket, key, new_known, context)
        );
        assert_same!(
            case,
            calls,
            old::of_new(caller, action, bucket, key, context),
            new::of_new(caller, action, bucket, key, context)
        );
        let requested = &generator.requested_acl();
        assert_same!(
            case,
            calls,
            old::check_acl(caller, &[action], bucket, (key, requested), context),
            new::check_acl(caller, &[action], bucket, key, requested, context)
        );
        let verdict = new::of_every_object(caller, action, bucket, key, tags, &values);
        assert_same!(
            case,
            calls,
            old::of_every_object(caller, action, bucket, (key, tags), &values),
            (verdict.is_allowed_on_all, verdict.may_be_denied)
        );
        let creation = generator.pick(&[BucketCreation::ByDefault, BucketCreation::ByPolicy]);
        let name = generator.pick(&["", "b"]);
        assert_same!(
            case,
            calls,
            old::explain_service(caller, creation, action, name, &values),
            new::explain_service(caller, creation, action, name, &values)
        );
        assert_same!(
            case,
            calls,
            old::of_service(caller, creation, action, name, context, None),
            new::of_service(caller, creation, action, name, context, None)
        );

        // The gateway has one account, so the policy crate's rules across accounts are compared directly.
        let principal =
            if generator.chance(5) { Principal::Service("logging.s3.amazonaws.com") } else { caller.principal() };
        let owner = Owner { account: generator.pick(&[ACCOUNT, "444455556666"]), canonical_id: &bucket.owner };
        let policies = caller.rights().with_bucket(bucket.policy.as_ref(), generator.chance(90).then_some(owner));
        let request = policy::Asked { principal: &principal, action, resource: "arn:aws:s3:::b/k", context: &values };
        let has_acl = generator.chance(30);
        let acl = || {
            calls.set(calls.get() + 1);
            has_acl
        };
        assert_same!(
            case,
            calls,
            old_decide::decide(&request, &policies, acl),
            policy::decide(&request, &policies, acl)
        );
    }
    tally.assert_mixed();
}

/// A fake cluster in which every key has the same current and past object.
#[derive(Clone)]
struct Cluster {
    fake: Fake,
    bucket: BucketId,
    objects: Arc<parking_lot::Mutex<Vec<VersionRecord>>>,
}

impl Cluster {
    fn gateway(&self) -> Gateway {
        let client = Client::new(Arc::new(self.clone()), Arc::new(self.fake.clone()));
        Gateway::new(client.clone(), DataPath::new(client, DataSettings::default()), testing::settings())
    }

    fn configure(&self, settings: &[(Setting, Bytes)]) {
        let mut state = self.fake.0.lock();
        state.settings = settings.iter().map(|(setting, value)| ((self.bucket, *setting), value.clone())).collect();
        *state.epochs.entry(self.bucket).or_default() += 1;
    }
}

impl MetaService for Cluster {
    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        self.fake.command(group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        let record = match query {
            Query::Object { .. } => self.objects.lock()[0].clone(),
            Query::History(_) => self.objects.lock()[1].clone(),
            query => return self.fake.query(group, query),
        };
        let object = Some(Box::new(ObjectAnswer { record, bytes: WantedBytes::Nothing }));
        let settings = Some(self.fake.0.lock().epochs[&self.bucket]);
        std::future::ready(Ok(Answer::Object { settings, object, marker: None })).boxed()
    }
}

/// One call on an `Access`, or a change of the bucket between two calls.
#[derive(Debug)]
enum Step {
    Also(&'static str, &'static str, Option<&'static str>),
    BatchEntry(&'static str, &'static str, Version),
    Acl(Asked),
    Tags,
    Lock,
    ResolveTags(Tags),
    ResolveAcl(Asked),
    ResolveObject(VersionRecord),
    Upload(VersionRecord),
    Read(&'static str),
    ReadVersion(&'static str, Version),
    MayAlso(&'static str, VersionRecord),
    Missing,
    Submit,
    Done,
    Reconfigure(Vec<(Setting, Bytes)>),
}

struct Scenario {
    settings: Vec<(Setting, Bytes)>,
    /// Settings that replace the cached ones before the request arrives.
    newer_settings: Option<Vec<(Setting, Bytes)>>,
    caller: Caller,
    operation: Operation,
    version: Version,
    actions: &'static [&'static str],
    key: &'static str,
    expected_owner: Option<HeaderValue>,
    purpose: usize,
    steps: Vec<Step>,
}

fn generate_step(generator: &mut Generator, owner: UserId) -> Step {
    match generator.below(20) {
        0 | 1 => Step::Also(generator.action(), generator.key(), generator.pick(&[None, None, Some("etag")])),
        2 => Step::BatchEntry(generator.action(), generator.key(), generator.version()),
        3 | 4 => Step::Acl(generator.requested_acl()),
        5 => Step::Tags,
        6 => Step::Lock,
        7 => Step::ResolveTags(generator.tags()),
        8 => Step::ResolveAcl(generator.requested_acl()),
        9 => Step::ResolveObject(generator.object()),
        10 => Step::Upload(generator.object()),
        11 | 12 => Step::Read(generator.key()),
        13 => Step::ReadVersion(generator.key(), generator.version()),
        14 => Step::MayAlso(generator.action(), generator.object()),
        15 => Step::Missing,
        16 => Step::Submit,
        17 => Step::Done,
        _ => Step::Reconfigure(generator.bucket_settings(owner)),
    }
}

fn generate_scenario(generator: &mut Generator, owner: UserId) -> Scenario {
    use Operation::*;
    let caller = generator.caller();
    // Anonymous lookups are limited by the clock, so they would differ between two runs.
    let may_look_up = !caller.is_anonymous();
    Scenario {
        settings: generator.bucket_settings(owner),
        newer_settings: (may_look_up && generator.chance(10)).then(|| generator.bucket_settings(owner)),
        caller,
        operation: generator.pick(&[
            GetObject,
            PutObject,
            CopyObject,
            UploadPart,
            PutObjectTagging,
            PutObjectAcl,
            RenameObject,
            DeleteObjects,
        ]),
        version: generator.version(),
        actions: generator.actions(),
        key: generator.key(),
        expected_owner: (may_look_up && generator.chance(5)).then(|| generator.user().to_string().try_into().unwrap()),
        purpose: generator.below(25),
        steps: (0..=generator.below(8)).map(|_| generate_step(generator, owner)).collect(),
    }
}

/// Runs a scenario on one implementation, and returns each call's result with what the audit trail then holds.
macro_rules! run_scenario {
    ($module:ident, $cluster:expr, $gateway:expr, $scenario:expr, $authorize:expr) => {{
        let (cluster, scenario) = ($cluster, $scenario);
        cluster.configure(&scenario.settings);
        Bucket::find($gateway, "b").await.unwrap();
        scenario.newer_settings.iter().for_each(|settings| cluster.configure(settings));
        let mut request = request_of(scenario.caller.clone());
        request.trail = Audit::default().begin_traced("id", (None, &request.headers), &[]);
        let notes = request.trail.watch();
        let describe = |result: Result<bool, S3Error>| match result {
            Ok(value) => format!("Ok {value} {}", notes.lock().by_acl),
            Err(error) => {
                request.trail.failed(error.code);
                format!("{} {:?} {:?}", error.code.as_str(), error.message, request.trail.for_trace().unwrap().reason)
            }
        };
        let row = ROWS.iter().find(|row| row.operation == scenario.operation).unwrap();
        let request_context = RequestContext::of_operation(row, &request, scenario.version.clone());
        let purpose = match scenario.purpose {
            0 | 1 => $module::Purpose::OwnUpload,
            2..=4 => $module::Purpose::View($module::View::named("bucket_at_snapshot").unwrap()),
            5 => $module::Purpose::Replication(cluster.bucket),
            6 => $module::Purpose::UnfinishedFork,
            _ => $module::Purpose::Request,
        };
        match $authorize(request_context, purpose).await {
            Err(error) => vec![describe(Err(error))],
            Ok(mut access) => {
                let mut results = vec![describe(Ok(true))];
                for step in &scenario.steps {
                    let mut value = true;
                    let result = match step {
                        Step::Also(action, key, None) => access.also(action, key).await,
                        Step::Also(action, key, etag) => access.also_if(action, key, *etag).await,
                        Step::BatchEntry(action, key, version) => access.allow_if(action, (key, version), None),
                        Step::Acl(acl) => access.admit_acl(acl).await,
                        Step::Tags => access.admit_tags().await,
                        Step::Lock => access.admit_lock().await,
                        Step::ResolveTags(tags) => access.resolve_tags(tags.clone()).await,
                        Step::ResolveAcl(acl) => access.resolve_acl(acl).await,
                        Step::ResolveObject(record) => access.resolve_object(record).await,
                        Step::Upload(record) => access.admit_to_upload(&upload_like(record)),
                        Step::Read(key) => access.read(|bucket| object_query(bucket, key)).await.map(drop),
                        Step::ReadVersion(key, version) => access.admit_to_read_version(key, version).await,
                        Step::MayAlso(action, record) => {
                            value = access.may_also(action, record);
                            Ok(())
                        }
                        Step::Missing => Err(access.missing(Code::NoSuchKey.into()).await),
                        Step::Submit => access.submit(|_| Command::Nothing).await.map(drop),
                        Step::Done => {
                            access.done();
                            continue;
                        }
                        Step::Reconfigure(settings) => {
                            cluster.configure(settings);
                            continue;
                        }
                    };
                    results.push(describe(result.map(|()| value)));
                }
                results
            }
        }
    }};
}

fn upload_like(record: &VersionRecord) -> UploadRecord {
    let attributes = record.attributes.clone();
    UploadRecord {
        id: Default::default(),
        key: String::new(),
        owner: record.owner,
        initiated_ms: 0,
        attributes,
        checksum: None,
    }
}

fn object_query(bucket: BucketId, key: &str) -> Query {
    Query::Object { bucket, key: key.to_owned(), which: VersionSelector::Current, wanted: Wanted::Nothing, limit: 1 }
}

#[tokio::test]
async fn old_and_new_access_agree_on_any_sequence_of_calls() {
    let mut generator = Generator::new(2);
    let (mut requests, mut calls) = (Tally::default(), Tally::default());
    let fake = Fake::default();
    let cluster = &Cluster { bucket: fake.add_bucket("b", UserId::default()), fake, objects: Arc::default() };
    let gateway = &cluster.gateway();
    for case in 0..CASES {
        let owner = generator.user();
        cluster.fake.0.lock().directory.get_mut("b").unwrap().owner = owner;
        *cluster.objects.lock() = vec![generator.object(), generator.object()];
        let scenario = &generate_scenario(&mut generator, owner);
        let Scenario { caller, actions, key, expected_owner, .. } = scenario;
        let old = run_scenario!(old_access, cluster, gateway, scenario, |request_context, purpose| {
            old_access::Access::open_for(
                gateway,
                (caller, request_context),
                actions,
                ("b", key),
                expected_owner.as_ref(),
                purpose,
            )
        });
        let new = run_scenario!(new_access, cluster, gateway, scenario, |request_context, purpose| {
            let scope = AccessScope::new(actions, "b", key).with_expected_owner(expected_owner.as_ref());
            new_access::Access::authorize(gateway, caller, request_context, scope.with_purpose(purpose))
        });
        assert_eq!(old, new, "case {case}: {:?}", scenario.steps);
        requests.add_decision(new[0].starts_with("Ok"), new[0].trim_end_matches(['"', ')']));
        new[1..].iter().for_each(|result| calls.add(result.split(' ').next().unwrap()));
    }
    println!("later calls: {calls:?}");
    requests.assert_mixed();
    assert!(calls.0["Ok"] > CASES / 10 && calls.0["AccessDenied"] > CASES / 10, "{calls:?}");
}
