//! Fault injection rules.

bodies! {
    /// A rule for S3 requests. An absent filter matches every request.
    #[derive(Default)]
    #[serde(default, deny_unknown_fields)]
    #[cfg_attr(test, schemars(rename = "RuleSpec"))]
    pub struct FaultRuleSpec {
        /// Names of S3 operations.
        pub operations: Vec<String>,
        pub bucket: Option<String>,
        /// The start of the object key, or of a listing's `prefix` parameter.
        pub prefix: Option<String>,
        /// Maximum number of requests that the rule affects.
        pub count: Option<u64>,
        /// The chance that the rule affects a matching request: above 0 and at most 1.
        pub probability: Option<f64>,
        /// Seeds the random numbers for `probability`. Chosen at random if absent.
        pub seed: Option<u64>,
        pub delay_ms: Option<u64>,
        /// An S3 error code.
        pub error: Option<String>,
        pub cut_after_bytes: Option<u64>,
        pub drop_response: bool,
    }

    /// A rule with its id and the number of requests that it has affected.
    #[cfg_attr(test, schemars(rename = "RuleStatus"))]
    pub struct FaultRuleStatus {
        pub id: u64,
        #[serde(flatten)]
        pub spec: FaultRuleSpec,
        pub hits: u64,
    }

    #[cfg_attr(test, schemars(rename = "Rules"))]
    pub struct FaultRuleList {
        pub rules: Vec<FaultRuleStatus>,
    }

    #[cfg_attr(test, schemars(rename = "Removed"))]
    pub struct RemovedFaults {
        pub removed: u64,
    }
}
