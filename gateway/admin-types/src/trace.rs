//! The lines of a gateway's trace. They contain no header, query string or body, because those may hold secrets.

bodies! {
    /// One line of a trace.
    #[serde(tag = "type", rename_all = "lowercase")]
    pub enum TraceLine {
        /// A request has ended.
        Request { request: Box<TracedRequest> },
        /// This many matching requests were left out, because the viewer read too slowly.
        Lost { count: u64 },
        /// The gateway ends the trace.
        End { reason: String },
    }

    #[derive(Default)]
    pub struct TracedRequest {
        /// When the request began.
        pub time: String,
        /// The response's `x-amz-request-id`, which is also in the logs of the gateway and the storage nodes.
        pub id: String,
        /// The client's IP address.
        pub address: Option<String>,
        /// The caller, if the request was authenticated.
        pub user: Option<String>,
        /// The access key that the request named, if it exists.
        pub access_key: Option<String>,
        pub method: String,
        pub operation: String,
        pub bucket: String,
        pub key: String,
        /// The source of a copy or a rename, as its header names it.
        pub source: Option<String>,
        /// Null if the client disconnected before the response.
        pub status: Option<u16>,
        /// An S3 error code.
        pub error: Option<String>,
        /// Why the request was refused, or did not complete.
        pub reason: Option<String>,
        /// Bytes of the request's body.
        pub received: u64,
        /// Bytes of the response's body.
        pub sent: u64,
        pub duration_us: u64,
        pub phases: TracedPhases,
        /// The disk with the longest single read or write, which the request may not have waited for.
        pub slowest_disk: Option<SlowestDisk>,
    }

    /// What a request waited for, in microseconds. A moment with several waits counts for the first field.
    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Phases"))]
    pub struct TracedPhases {
        /// The client's sending or receiving of a body.
        pub client_us: u64,
        /// A share of the memory budget.
        pub memory_us: u64,
        /// Changes of metadata.
        pub commit_us: u64,
        /// Reads of metadata.
        pub lookup_us: u64,
        /// Reads and writes of chunks.
        pub chunks_us: u64,
        /// The rest, mostly computation.
        pub other_us: u64,
    }

    pub struct SlowestDisk {
        pub disk: String,
        /// Null if the disk has left the cluster map.
        pub node: Option<u64>,
        /// Includes the network. A read or write that was cancelled or is unfinished counts with its time so far.
        pub duration_us: u64,
    }
}
