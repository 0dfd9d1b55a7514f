//! Advice about certificates that servers, nodes and commands share.

/// How to replace a server's X.509 version 1 certificate, which rustls does not accept from a peer.
pub const VERSION_1_ADVICE: &str = "issue it again with a subject alternative name: save the line \
    `subjectAltName=DNS:HOST` or `subjectAltName=IP:ADDRESS` as names.cnf, and add `-extfile names.cnf` to your \
    `openssl x509 -req` command";
