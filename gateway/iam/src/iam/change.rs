//! What a handler returns to change the identities.

use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;

/// The change that a handler requests: the command for the root group, and how to write the response once it is
/// applied.
pub(super) struct IamChange {
    pub command: RootCommand,
    pub write_created: Option<WriteCreated>,
}

/// Writes the XML that describes a new entity, given the values that the root group assigned: the creation time and the
/// policy version.
type WriteCreated = Box<dyn FnOnce(&mut XmlDocument, u64, u32) + Send>;

impl IamChange {
    /// Returns a change whose created entity is written in the XML element `element`.
    pub fn for_new_entity(
        command: RootCommand,
        element: &'static str,
        write_created: impl FnOnce(&mut XmlDocument, u64, u32) + Send + 'static,
    ) -> Self {
        let write_created = move |document: &mut XmlDocument, at_ms, version| {
            write_created(document.open(element), at_ms, version);
            document.close();
        };
        Self { command, write_created: Some(Box::new(write_created)) }
    }
}
