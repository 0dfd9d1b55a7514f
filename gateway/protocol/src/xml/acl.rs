//! Reads and writes ACL documents.

use cairn_storage_base::types::UserId;

use super::input::set_once;
use super::read::malformed_xml;
use super::{XmlDocument, XmlReader, trim_xml_whitespace};
use crate::acl::{Acl, AclPermission, Grantee, MAX_GRANTS, invalid_grantee_id_error};
use crate::error::{Code, S3Error};

const XSI_NAMESPACE: (&str, &str) = ("xmlns:xsi", "http://www.w3.org/2001/XMLSchema-instance");

/// The body of PutBucketAcl and PutObjectAcl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessControlPolicy {
    /// The owner's canonical user id, as sent.
    pub owner: Option<String>,
    pub list: Acl,
}

impl AccessControlPolicy {
    /// Parses an `AccessControlPolicy` document.
    ///
    /// # Errors
    /// `MalformedACLError`; `InvalidArgument` for an invalid grantee; `UnresolvableGrantByEmailAddress` for a grantee
    /// given by email address.
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        Self::read(document).map_err(|error| match error.code {
            Code::MalformedXML => S3Error { code: Code::MalformedACLError, ..error },
            _ => error,
        })
    }

    fn read(document: &[u8]) -> Result<Self, S3Error> {
        XmlReader::new(document, "AccessControlPolicy")?.parse_with(|reader| {
            let mut owner = None;
            let mut grants = None;
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "Owner" => set_once(&mut owner, read_owner(reader)?)?,
                    "AccessControlList" => set_once(&mut grants, read_grants(reader)?)?,
                    _ => return Err(malformed_xml()),
                }
            }
            reader.expect_end()?;
            Ok(Self { owner: owner.flatten(), list: grants.ok_or_else(malformed_xml)? })
        })
    }
}

fn read_owner(reader: &mut XmlReader<'_>) -> Result<Option<String>, S3Error> {
    let mut id = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "ID" => set_once(&mut id, reader.read_text_and_leave()?)?,
            _ => reader.skip_element()?,
        }
    }
    Ok(id)
}

/// Reads the `Grant` children of the current element, and leaves that element.
///
/// # Errors
/// Those of [`AccessControlPolicy::parse`], but `MalformedXML` instead of `MalformedACLError`.
pub fn read_grants(reader: &mut XmlReader<'_>) -> Result<Acl, S3Error> {
    let mut grants = Vec::new();
    while let Some(name) = reader.enter_next_child()? {
        if grants.len() == MAX_GRANTS {
            return Err(super::too_many_elements_error("Grant", MAX_GRANTS));
        }
        if name != "Grant" {
            return Err(malformed_xml());
        }
        grants.push(read_grant(reader)?);
    }
    Ok(Acl(grants))
}

fn read_grant(reader: &mut XmlReader<'_>) -> Result<(Grantee, AclPermission), S3Error> {
    let mut grantee = None;
    let mut permission = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Grantee" => set_once(&mut grantee, read_grantee(reader)?)?,
            "Permission" => {
                let name = reader.read_text_and_leave()?;
                set_once(
                    &mut permission,
                    AclPermission::from_name(trim_xml_whitespace(&name)).ok_or_else(malformed_xml)?,
                )?;
            }
            _ => return Err(malformed_xml()),
        }
    }
    grantee.zip(permission).ok_or_else(malformed_xml)
}

/// Reads a grantee. Its type is inferred from the child element that identifies it.
fn read_grantee(reader: &mut XmlReader<'_>) -> Result<Grantee, S3Error> {
    let mut grantee = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "ID" => {
                let id = reader.read_text_and_leave()?;
                set_once(
                    &mut grantee,
                    trim_xml_whitespace(&id).parse().map(Grantee::User).map_err(|_| invalid_grantee_id_error(&id))?,
                )?;
            }
            "URI" => {
                let uri = reader.read_text_and_leave()?;
                let unknown = || {
                    S3Error::with_message(Code::InvalidArgument, "Invalid group uri").with_detail("ArgumentValue", &uri)
                };
                set_once(&mut grantee, Grantee::from_group_uri(trim_xml_whitespace(&uri)).ok_or_else(unknown)?)?;
            }
            "EmailAddress" => return Err(Code::UnresolvableGrantByEmailAddress.into()),
            _ => reader.skip_element()?,
        }
    }
    grantee.ok_or_else(malformed_xml)
}

/// Builds the GetBucketAcl or GetObjectAcl response. `name` returns a user's display name.
pub fn acl_to_xml(owner: UserId, acl: &Acl, name: impl Fn(UserId) -> String) -> XmlDocument {
    let mut document = XmlDocument::new("AccessControlPolicy");
    document.open("Owner").display_element("ID", owner).text_element("DisplayName", &name(owner)).close();
    write_grants(document.open("AccessControlList"), acl, name);
    document.close();
    document
}

/// The inverse of [`read_grants`].
pub fn write_grants(document: &mut XmlDocument, acl: &Acl, name: impl Fn(UserId) -> String) {
    for (grantee, permission) in &acl.0 {
        document.open("Grant");
        match grantee {
            Grantee::User(user) => {
                document.open_with_attributes("Grantee", &[XSI_NAMESPACE, ("xsi:type", "CanonicalUser")]);
                document.display_element("ID", user).text_element("DisplayName", &name(*user)).close();
            }
            group => {
                document.open_with_attributes("Grantee", &[XSI_NAMESPACE, ("xsi:type", "Group")]);
                document.text_element("URI", group.uri().unwrap_or_default()).close();
            }
        }
        document.text_element("Permission", permission.name()).close();
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::acl::CannedAcl;

    const OWNER: UserId = UserId([1; 16]);

    #[test]
    fn a_list_that_was_written_is_read() {
        let acl = CannedAcl::PublicReadWrite.to_acl(OWNER, OWNER);
        let document = acl_to_xml(OWNER, &acl, |_| "A & B".to_owned()).finish();
        let read = AccessControlPolicy::parse(document.as_bytes()).unwrap();
        assert_eq!(read, AccessControlPolicy { owner: Some(OWNER.to_string()), list: acl });
        assert!(document.contains("<DisplayName>A &amp; B</DisplayName>"));
    }

    #[test]
    fn invalid_acls_are_rejected() {
        let count_grants = |grants: &str| {
            let document =
                format!("<AccessControlPolicy><AccessControlList>{grants}</AccessControlList></AccessControlPolicy>");
            AccessControlPolicy::parse(document.as_bytes())
                .map(|policy| policy.list.0.len())
                .map_err(|error| error.code)
        };
        let grant = |grantee: &str, permission: &str| {
            format!("<Grant><Grantee>{grantee}</Grantee><Permission>{permission}</Permission></Grant>")
        };
        let id = format!("<ID>{OWNER}</ID>");
        assert_eq!(count_grants(""), Ok(0));
        assert_eq!(count_grants(&grant(&id, "READ").repeat(100)), Ok(100));
        assert_eq!(count_grants(&grant(&id, "READ").repeat(101)), Err(Code::MalformedACLError));
        assert_eq!(count_grants(&grant(&id, "EAT")), Err(Code::MalformedACLError));
        assert_eq!(count_grants(&grant("", "READ")), Err(Code::MalformedACLError));
        assert_eq!(count_grants(&grant(&format!("{id}{id}"), "READ")), Err(Code::MalformedACLError));
        assert_eq!(count_grants(&grant("<ID>x</ID>", "READ")), Err(Code::InvalidArgument));
        assert_eq!(count_grants(&grant("<URI>x</URI>", "READ")), Err(Code::InvalidArgument));
        let email = grant("<EmailAddress>x</EmailAddress>", "READ");
        assert_eq!(count_grants(&email), Err(Code::UnresolvableGrantByEmailAddress));
    }
}
