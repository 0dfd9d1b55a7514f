//! Parses a document into a tree. The console uses this module to read Cairn's own responses, and `schema` uses it to
//! validate requests.

use quick_xml::events::Event;

use super::read::{XmlReader, malformed_xml, resolve_character};
use crate::error::S3Error;

/// An element and its descendants.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct XmlElement {
    pub name: String,
    /// The element's own text, without the text of its children.
    pub text: String,
    pub children: Vec<Self>,
}

impl XmlElement {
    /// Parses a document and returns its root element.
    ///
    /// # Errors
    /// `MalformedXML`.
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        let (reader, name) = XmlReader::enter_root(document)?;
        reader.parse_with(|reader| {
            let root = read_element(reader, name)?;
            reader.expect_end()?;
            Ok(root)
        })
    }

    /// The first child of this name.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// All children of this name.
    pub fn children_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of the first child of this name; empty where there is none.
    pub fn child_text(&self, name: &str) -> &str {
        self.child(name).map_or("", |child| &child.text)
    }
}

/// Reads the current element and leaves it. The reader limits the depth.
fn read_element(reader: &mut XmlReader<'_>, name: String) -> Result<XmlElement, S3Error> {
    let mut element = XmlElement { name, ..XmlElement::default() };
    loop {
        match reader.next_event()? {
            Event::Start(start) => {
                let name = start.local_name().as_ref().to_owned();
                reader.increase_depth()?;
                element.children.push(self::read_element(reader, name)?);
            }
            Event::Text(text) => element.text.push_str(&text.xml10_content()),
            Event::CData(text) => element.text.push_str(&text.xml10_content()),
            Event::Comment(_) | Event::PI(_) => {}
            Event::GeneralRef(reference) => element.text.push(resolve_character(&reference)?),
            Event::End(_) => {
                reader.decrease_depth()?;
                return Ok(element);
            }
            _ => return Err(malformed_xml()),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::xml::XmlDocument;

    #[test]
    fn a_tree_has_the_texts_that_were_written() {
        let mut document = XmlDocument::new("R");
        document
            .open("A")
            .text_element("B", "<i>&\"")
            .close()
            .open("A")
            .text_element("B", "")
            .close()
            .display_element("C", 7);
        let root = XmlElement::parse(document.finish().as_bytes()).unwrap();
        let texts: Vec<&str> = root.children_named("A").map(|child| child.child_text("B")).collect();
        assert_eq!(
            (root.name.as_str(), &texts[..], root.child_text("C"), root.child_text("D")),
            ("R", &["<i>&\"", ""][..], "7", "")
        );
    }

    #[test]
    fn depth_has_a_bound() {
        let deep = format!("{}{}", "<a>".repeat(10_000), "</a>".repeat(10_000));
        assert!(XmlElement::parse(deep.as_bytes()).is_err());
    }
}
