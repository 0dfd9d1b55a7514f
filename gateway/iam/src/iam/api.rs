//! The two services that speak the query protocol.

#[derive(Debug, PartialEq, Eq)]
pub struct QueryApi {
    /// The service's name in logs and metrics.
    pub name: &'static str,
    /// The service's name in signature scopes and policy actions.
    pub service: &'static str,
    pub(super) version: &'static str,
    pub(super) namespace: &'static str,
}

pub static IAM: QueryApi = QueryApi {
    name: "Iam",
    service: "iam",
    version: "2010-05-08",
    namespace: "https://iam.amazonaws.com/doc/2010-05-08/",
};

pub static STS: QueryApi = QueryApi {
    name: "Sts",
    service: "sts",
    version: "2011-06-15",
    namespace: "https://sts.amazonaws.com/doc/2011-06-15/",
};
