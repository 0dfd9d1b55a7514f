//! Generates callers, policies, bucket settings and objects from a seed.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_policy::{Kind, Policy};
use cairn_gateway_protocol::acl::{Acl, Asked, Canned, Ownership};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_storage_api::meta::record::{Attributes, Body, ETag, Label, Setting, UserRecord, VersionRecord};
use cairn_storage_base::types::UserId;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::bucket::grants::{self, Grant, Grants, Right};
use crate::identity::{Caller, Identity, Rights, Session};

const ANNA: UserId = UserId([1; 16]);
const BEN: UserId = UserId([2; 16]);
const ROOT: UserId = UserId([3; 16]);
const POLICY_ONLY: UserId = UserId(*b"policy..byPolicy");
const SESSION_ARN: &str = "arn:aws:sts::000000000000:assumed-role/role/session";
const FEDERATED_ARN: &str = "arn:aws:sts::000000000000:federated-user/fred";
const ROLE_ARN: &str = "arn:aws:iam::000000000000:role/role";

const ACTIONS: &[&str] = &[
    "s3:GetObject",
    "s3:GetObject",
    "s3:GetObject",
    "s3:PutObject",
    "s3:PutObject",
    "s3:DeleteObject",
    "s3:DeleteObject",
    "s3:DeleteObjectVersion",
    "s3:GetObjectVersion",
    "s3:GetObjectAcl",
    "s3:PutObjectAcl",
    "s3:GetObjectTagging",
    "s3:PutObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
    "s3:ListBucket",
    "s3:GetBucketAcl",
    "s3:PutBucketPolicy",
    "s3:ReadSnapshot",
    "s3:GetObjectVersionForReplication",
    "s3:CreateBucket",
];

pub struct Generator {
    rng: StdRng,
    pub identity_policies: Vec<Arc<Policy>>,
    pub bucket_policies: Vec<Arc<Policy>>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        let mut generator =
            Self { rng: StdRng::seed_from_u64(seed), identity_policies: Vec::new(), bucket_policies: Vec::new() };
        generator.identity_policies = (0..2_000).map(|_| generator.policy(Kind::Identity)).collect();
        generator.bucket_policies = (0..2_000).map(|_| generator.policy(Kind::Bucket)).collect();
        generator
    }

    pub fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.rng.random_range(0..bound)
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub fn actions(&mut self) -> &'static [&'static str] {
        let first = self.below(ACTIONS.len() - 1);
        &ACTIONS[first..=first + usize::from(self.chance(10))]
    }

    pub fn action(&mut self) -> &'static str {
        self.pick(ACTIONS)
    }

    pub fn key(&mut self) -> &'static str {
        self.pick(&["", "k", "k", "k", "x/k", "x/k"])
    }

    pub fn version(&mut self) -> Version {
        self.pick(&[Version::Current, Version::Current, Version::Null])
    }

    pub fn user(&mut self) -> UserId {
        self.pick(&[ANNA, ANNA, BEN, ROOT, POLICY_ONLY])
    }

    fn policy(&mut self, kind: Kind) -> Arc<Policy> {
        let statements: Vec<_> = (0..=self.below(3)).map(|_| self.statement(kind)).collect();
        let text = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
        Arc::new(Policy::parse(text.as_bytes(), kind).unwrap())
    }

    fn statement(&mut self, kind: Kind) -> Value {
        let is_deny = self.chance(30);
        let mut statement = json!({ "Effect": if is_deny { "Deny" } else { "Allow" } });
        let action = self.action();
        let element = if self.chance(8) { "NotAction" } else { "Action" };
        statement[element] =
            self.pick(&["*", "s3:*", "s3:*", "s3:Get*", "s3:Put*", "s3:*Object", action, action]).into();
        let resource = self.pick(&["*", "*", "b*", "b", "b/*", "b/*", "b/x/*", "b/k", "b/${s3:ExistingObjectTag/c}"]);
        let element = if self.chance(8) { "NotResource" } else { "Resource" };
        statement[element] = format!("arn:aws:s3:::{resource}").into();
        if kind == Kind::Bucket {
            let element = if is_deny && self.chance(15) { "NotPrincipal" } else { "Principal" };
            let anna = "arn:aws:iam::000000000000:user/anna";
            let ben = "arn:aws:iam::000000000000:user/ben";
            let name =
                self.pick(&["*", "*", "*", "*", "000000000000", anna, ben, SESSION_ARN, FEDERATED_ARN, ROLE_ARN]);
            statement[element] = json!({ "AWS": name });
        }
        if self.chance(35) {
            let [key, value] = self.pick(&[
                ["s3:ExistingObjectTag/c", "k"],
                ["s3:ExistingObjectTag/c", "secret"],
                ["s3:RequestObjectTag/c", "k"],
                ["s3:RequestObjectTag/c", "secret"],
                ["aws:ResourceTag/c", "k"],
                ["aws:username", "ben"],
                ["s3:VersionId", "null"],
                ["s3:x-amz-acl", "public-read"],
                ["s3:if-match", "etag"],
                ["s3:prefix", "k"],
            ]);
            let operator = self.pick(&["StringEquals", "StringNotEquals", "StringEqualsIfExists"]);
            statement["Condition"] = json!({ operator: { key: value } });
        }
        statement
    }

    fn policies(&mut self, percent: usize) -> Vec<Arc<Policy>> {
        let count = if self.chance(percent) { self.pick(&[1, 1, 2]) } else { 0 };
        (0..count).map(|_| self.rng.random_range(0..2_000)).map(|index| self.identity_policies[index].clone()).collect()
    }

    pub fn rights(&mut self) -> Rights {
        // The layers stand for an access key's policy, which is the user's boundary, and for session policies.
        let layers = self.pick(&[0, 0, 0, 0, 0, 1, 1, 2]);
        let narrowing = (0..layers).map(|_| self.policies(95)).collect();
        Rights { user: self.policies(40), groups: self.policies(20), narrowing }
    }

    pub fn caller(&mut self) -> Caller {
        if self.chance(12) {
            return Identity::anonymous();
        }
        let (id, name) = self.pick(&[
            (ANNA, "anna"),
            (ANNA, "anna"),
            (BEN, "ben"),
            (BEN, "ben"),
            (ROOT, "root"),
            (POLICY_ONLY, "paula"),
        ]);
        let record = UserRecord { root: id == ROOT, ..UserRecord::new(id, name, "", "") };
        let user = Identity::from(&record).with_rights(self.rights());
        Arc::new(match self.below(10) {
            0 => user.in_session(Session::default()),
            1 => user.federated((FEDERATED_ARN.to_owned(), "fred".to_owned()), Session::default()),
            2 => {
                let session = Session { parent: ROLE_ARN.to_owned(), ..Session::default() };
                Identity::guest(
                    &user,
                    UserId([9; 16]),
                    (SESSION_ARN.to_owned(), "guest".to_owned()),
                    self.rights(),
                    session,
                )
            }
            _ => user,
        })
    }

    fn canned_acl(&mut self) -> Canned {
        use Canned::*;
        self.pick(&[Private, Private, PublicRead, PublicReadWrite, AuthenticatedRead, BucketOwnerFullControl])
    }

    pub fn requested_acl(&mut self) -> Asked {
        match self.below(8) {
            0 => Asked::Nothing,
            1 => Asked::Grants(Acl::of_owner(self.user())),
            _ => Asked::Canned(self.canned_acl()),
        }
    }

    pub fn tags(&mut self) -> Tags {
        let value = self.pick(&[None, Some("k"), Some("secret")]);
        Tags::new(Of::Object, value.map(|value| ("c".to_owned(), value.to_owned())).into_iter().collect()).unwrap()
    }

    pub fn object(&mut self) -> VersionRecord {
        let owner = self.user();
        let mut attributes = Attributes::default();
        attributes.set_label(Label::Acl, self.canned_acl().list(owner, ANNA).encode(owner));
        attributes.set_label(Label::Tags, self.tags().encode());
        let etag = ETag { md5: [0; 16], parts: None };
        let null = self.chance(50);
        VersionRecord {
            version: Default::default(),
            modified_ms: 0,
            size: 0,
            etag,
            checksum: None,
            owner,
            attributes,
            body: Body::Empty,
            null,
        }
    }

    pub fn bucket_settings(&mut self, owner: UserId) -> Vec<(Setting, Bytes)> {
        let mut grants = Grants::default();
        for _ in 0..self.below(4) {
            let grant =
                Grant { right: self.pick(&[Right::Read, Right::Write]), until_ms: self.pick(&[None, None, Some(1)]) };
            grants.set(self.user(), grants::Of::named(self.pick(&["k", "x/*", "*"])), Some(grant));
        }
        let block = json!({
            "RestrictPublicBuckets": self.chance(50), "IgnorePublicAcls": self.chance(50), "BlockPublicAcls": self.chance(50),
        });
        let ownership = self.pick(&[Ownership::ObjectWriter, Ownership::BucketOwnerPreferred]);
        let index = self.below(self.bucket_policies.len());
        let settings = [
            (65, Setting::Policy, Some(self.bucket_policies[index].text().to_owned().into())),
            (50, Setting::OwnershipControls, ownership.encode()),
            (70, Setting::Acl, self.canned_acl().list(owner, owner).encode(owner)),
            (30, Setting::PublicAccessBlock, Some(block.to_string().into())),
            (50, Setting::Grants, grants.encode()),
            (50, Setting::Tagging, self.tags().encode()),
            (40, Setting::Abac, Some("Enabled".into())),
            (60, Setting::ObjectLock, Some("{}".into())),
            (2, Setting::Fork, Some("F".into())),
        ];
        let chosen = settings.into_iter().filter(|(percent, ..)| self.chance(*percent));
        chosen.filter_map(|(_, setting, value)| Some((setting, value?))).collect()
    }
}
