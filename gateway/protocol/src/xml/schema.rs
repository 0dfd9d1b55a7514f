//! Schemas for documents that are stored as submitted. A schema lists the allowed elements, and is used to validate and
//! write the document.

use super::{
    XmlDocument, XmlElement, invalid_element_error, is_xml_representable, malformed_because, too_many_elements_error,
    trim_xml_whitespace,
};
use crate::error::S3Error;

/// An element's name, number of occurrences in its parent, and content.
pub struct XmlSchema(pub &'static str, pub XmlOccurs, pub XmlContent);

#[derive(Clone, Copy)]
pub enum XmlOccurs {
    Once,
    Optional,
    Any,
}

pub enum XmlContent {
    /// Text of at most [`MAX_TEXT_LEN`] bytes.
    Text,
    OneOf(&'static [&'static str]),
    Children(&'static [XmlSchema]),
    /// At most one of these children.
    Choice(&'static [XmlSchema]),
}

/// Maximum length of an element's text in bytes, the same as for an object key.
const MAX_TEXT_LEN: usize = 1024;

impl XmlSchema {
    /// Parses a document and validates it against the schema.
    ///
    /// # Errors
    /// `MalformedXML` if the document does not match the schema.
    pub fn parse(&self, document: &[u8]) -> Result<XmlElement, S3Error> {
        let root = XmlElement::parse(document)?;
        if root.name != self.0 {
            return Err(malformed_because(format_args!("the root element must be {}", self.0)));
        }
        self.validate(&root, self.0)?;
        Ok(root)
    }

    /// Validates `element` against the schema. `path` names the element in error messages.
    fn validate(&self, element: &XmlElement, path: &str) -> Result<(), S3Error> {
        let XmlElement { text, children, .. } = element;
        let is_valid = match self.2 {
            XmlContent::Text if text.len() > MAX_TEXT_LEN => {
                return Err(malformed_because(format_args!("{path} is longer than {MAX_TEXT_LEN} bytes")));
            }
            XmlContent::Text => children.is_empty() && is_xml_representable(text),
            XmlContent::OneOf(words) => children.is_empty() && words.contains(&text.as_str()),
            XmlContent::Choice(_) if children.len() > 1 => false,
            XmlContent::Children(schemas) | XmlContent::Choice(schemas) => {
                for child in children {
                    let path = format!("{path}/{:.64}", child.name);
                    let schema = schemas.iter().find(|schema| schema.0 == child.name);
                    schema.ok_or_else(|| invalid_element_error(&path))?.validate(child, &path)?;
                }
                for Self(name, occurs, _) in schemas {
                    match (occurs, element.children_named(name).count()) {
                        (_, 1) | (XmlOccurs::Optional, 0) | (XmlOccurs::Any, _) => {}
                        (_, 0) => return Err(malformed_because(format_args!("{path}/{name} is missing"))),
                        _ => return Err(too_many_elements_error(name, 1)),
                    }
                }
                trim_xml_whitespace(text).is_empty()
            }
        };
        if is_valid { Ok(()) } else { Err(invalid_element_error(path)) }
    }

    /// Writes an element returned by [`Self::parse`] as a document.
    pub fn to_document(&self, root: &XmlElement) -> XmlDocument {
        let mut document = XmlDocument::new(self.0);
        self.write_content(root, &mut document);
        document
    }

    /// Writes an element returned by [`Self::parse`] into another document.
    pub fn write_into(&self, element: &XmlElement, document: &mut XmlDocument) {
        self.write_content(element, document.open(self.0));
        document.close();
    }

    fn write_content(&self, element: &XmlElement, document: &mut XmlDocument) {
        let (XmlContent::Children(schemas) | XmlContent::Choice(schemas)) = self.2 else {
            document.write_text(&element.text);
            return;
        };
        for schema in schemas {
            element.children_named(schema.0).for_each(|child| schema.write_into(child, document));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::XmlContent::*;
    use super::XmlOccurs::*;
    use super::*;

    const EITHER: XmlContent = Choice(&[XmlSchema("X", Optional, Text), XmlSchema("Y", Optional, OneOf(&["y"]))]);
    const ROOT: XmlSchema = XmlSchema("R", Once, Children(&[XmlSchema("A", Once, Text), XmlSchema("B", Any, EITHER)]));

    #[test]
    fn a_valid_document_round_trips() {
        let read = ROOT.parse(b"<R><A> &lt;&#13; <![CDATA[&]]></A><!-- c --><B/><B><Y>y</Y></B></R>").unwrap();
        assert_eq!(ROOT.parse(ROOT.to_document(&read).finish().as_bytes()).unwrap(), read);
    }

    #[test]
    fn missing_duplicate_or_unknown_elements_are_malformed() {
        let wrong =
            ["", "<A/><A/>", "<A/><C/>", "<A/>t", "<A><A/></A>", "<A/><B><Y>n</Y></B>", "<A/><B><X/><Y>y</Y></B>"];
        for inner in wrong {
            assert!(ROOT.parse(format!("<R>{inner}</R>").as_bytes()).is_err(), "{inner}");
        }
        assert!(ROOT.parse(b"<S><A/></S>").is_err());
    }
}
