//! Clients for external identity providers: OpenID Connect and LDAP.

mod deprecated;
pub mod fetch;
pub mod ldap;
pub mod oidc;
