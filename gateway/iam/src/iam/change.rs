//! What a handler returns to change the identities.

use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;

/// The change that a handler requests: the command for the root group, and how to write the response once it is
/// applied.
pub(super) struct Change {
    pub command: RootCommand,
    pub show: Option<WriteCreated>,
}

/// Writes the XML that describes a new entity, given the values that the root group assigned: the creation time and the
/// policy version.
type WriteCreated = Box<dyn FnOnce(&mut Document, u64, u32) + Send>;

impl Change {
    /// Returns a change whose created entity is written in the XML element `element`.
    pub fn creating(
        command: RootCommand,
        element: &'static str,
        show: impl FnOnce(&mut Document, u64, u32) + Send + 'static,
    ) -> Self {
        let show = move |document: &mut Document, at_ms, version| {
            show(document.open(element), at_ms, version);
            document.close();
        };
        Self { command, show: Some(Box::new(show)) }
    }
}
