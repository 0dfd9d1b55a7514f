//! The built-in policies. Their names and permissions match MinIO's and AWS's, so that existing scripts keep working.

/// Returns the JSON of the built-in policy with this name.
pub fn find_builtin_policy(name: &str) -> Option<&'static str> {
    BUILTIN_POLICIES.iter().find(|(builtin_name, _)| *builtin_name == name).map(|(_, json)| *json)
}

/// The name and JSON of each built-in policy. All are identity policies.
pub const BUILTIN_POLICIES: &[(&str, &str)] = &[
    ("AmazonS3FullAccess", READ_WRITE),
    ("AmazonS3ReadOnlyAccess", S3_READ_ONLY),
    ("IAMFullAccess", IAM_FULL),
    ("IAMReadOnlyAccess", IAM_READ_ONLY),
    ("consoleAdmin", CONSOLE_ADMIN),
    ("diagnostics", DIAGNOSTICS),
    ("readonly", READ_ONLY),
    ("readwrite", READ_WRITE),
    ("writeonly", WRITE_ONLY),
];

/// Allows everything, including cluster administration.
pub const CONSOLE_ADMIN: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Administration", "Effect": "Allow", "Action": ["admin:*", "kms:*"], "Resource": "*"},
    {"Sid": "Buckets", "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}
  ]
}
"#;

/// Allows viewing the cluster's state, but none of its data.
pub const DIAGNOSTICS: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {
      "Sid": "Diagnostics",
      "Effect": "Allow",
      "Action": [
        "admin:BandwidthMonitor",
        "admin:ConsoleLog",
        "admin:OBDInfo",
        "admin:Profiling",
        "admin:Prometheus",
        "admin:ServerInfo",
        "admin:ServerTrace",
        "admin:TopLocksInfo"
      ],
      "Resource": "*"
    }
  ]
}
"#;

/// Allows reading objects, but not listing them.
pub const READ_ONLY: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Read", "Effect": "Allow", "Action": ["s3:GetBucketLocation", "s3:GetObject"], "Resource": "arn:aws:s3:::*"}
  ]
}
"#;

/// Allows all S3 actions.
pub const READ_WRITE: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Buckets", "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}
  ]
}
"#;

/// Allows writing objects, but not reading, listing or deleting them.
pub const WRITE_ONLY: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Write", "Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::*"}
  ]
}
"#;

/// Allows all S3 read and list actions.
const S3_READ_ONLY: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Read", "Effect": "Allow", "Action": ["s3:Get*", "s3:List*"], "Resource": "*"}
  ]
}
"#;

/// Allows all IAM actions. Its holder can grant itself any other permission that a user can have.
const IAM_FULL: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Identities", "Effect": "Allow", "Action": "iam:*", "Resource": "*"}
  ]
}
"#;

/// Allows viewing users, IAM groups, roles and policies.
const IAM_READ_ONLY: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Read", "Effect": "Allow", "Action": ["iam:Get*", "iam:List*", "iam:Simulate*"], "Resource": "*"}
  ]
}
"#;
