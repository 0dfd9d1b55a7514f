//! Reads and writes tagging documents.

use super::input::set_once;
use super::read::malformed_xml;
use super::{XmlDocument, XmlReader};
use crate::error::S3Error;
use crate::tags::{TagSet, TaggedResource};

/// The XML namespace of S3 Control documents.
pub const CONTROL_NAMESPACE: &str = "http://awss3control.amazonaws.com/doc/2018-08-20/";

/// Maximum tags parsed, which bounds memory. It exceeds the number that any bucket may have.
const MAX_PARSED_TAGS: usize = 1_000;

/// Parses the body of PutObjectTagging or PutBucketTagging, or the `tagging` field of a POST form.
///
/// # Errors
/// `MalformedXML`, or the errors of [`TagSet::new`].
pub fn parse_tagging_xml(document: &[u8], resource: TaggedResource) -> Result<TagSet, S3Error> {
    read_tag_list(XmlReader::new(document, "Tagging")?, "TagSet", resource)
}

/// Parses the body of TagResource.
///
/// # Errors
/// As [`parse_tagging_xml`].
pub fn read_resource_tags(document: &[u8]) -> Result<TagSet, S3Error> {
    read_tag_list(XmlReader::new(document, "TagResourceRequest")?, "Tags", TaggedResource::Bucket)
}

fn read_tag_list(reader: XmlReader<'_>, list_element: &str, resource: TaggedResource) -> Result<TagSet, S3Error> {
    reader.parse_with(|reader| {
        let mut set = None;
        while let Some(name) = reader.enter_next_child()? {
            if name != list_element {
                return Err(malformed_xml());
            }
            set_once(&mut set, read_tags(reader)?)?;
        }
        reader.expect_end()?;
        TagSet::new(resource, set.ok_or_else(malformed_xml)?)
    })
}

pub(super) fn read_tags(reader: &mut XmlReader<'_>) -> Result<Vec<(String, String)>, S3Error> {
    let mut pairs = Vec::new();
    while let Some(name) = reader.enter_next_child()? {
        if name != "Tag" || pairs.len() == MAX_PARSED_TAGS {
            return Err(malformed_xml());
        }
        pairs.push(read_tag(reader)?);
    }
    Ok(pairs)
}

pub(super) fn read_tag(reader: &mut XmlReader<'_>) -> Result<(String, String), S3Error> {
    let mut key = None;
    let mut value = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Key" => set_once(&mut key, reader.read_text_and_leave()?)?,
            "Value" => set_once(&mut value, reader.read_text_and_leave()?)?,
            _ => return Err(malformed_xml()),
        }
    }
    key.zip(value).ok_or_else(malformed_xml)
}

/// Builds the GetObjectTagging or GetBucketTagging response.
pub fn tagging_to_xml(tags: &TagSet) -> XmlDocument {
    write_tag_list(XmlDocument::new("Tagging"), "TagSet", tags)
}

/// Builds the ListTagsForResource response.
pub fn resource_tags_to_xml(tags: &TagSet) -> XmlDocument {
    write_tag_list(XmlDocument::with_namespace("ListTagsForResourceResult", CONTROL_NAMESPACE), "Tags", tags)
}

fn write_tag_list(mut document: XmlDocument, list_element: &'static str, tags: &TagSet) -> XmlDocument {
    document.open(list_element);
    for (key, value) in tags.iter() {
        document.open("Tag").text_element("Key", key).text_element("Value", value).close();
    }
    document.close();
    document
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::error::Code;

    fn read(tags: &str) -> Result<TagSet, Code> {
        let document = format!("<Tagging><TagSet>{tags}</TagSet></Tagging>");
        parse_tagging_xml(document.as_bytes(), TaggedResource::Object).map_err(|error| error.code)
    }

    #[test]
    fn tags_that_were_written_are_read() {
        let tags = read("<Tag><Key>b</Key><Value>x y</Value></Tag><Tag><Key>a</Key><Value/></Tag>").unwrap();
        assert_eq!(tags.iter().collect::<Vec<_>>(), [("a", ""), ("b", "x y")]);
        let document = tagging_to_xml(&tags).finish();
        assert_eq!(parse_tagging_xml(document.as_bytes(), TaggedResource::Object).unwrap(), tags);
        assert!(read("").unwrap().is_empty());
    }

    #[test]
    fn invalid_tag_sets_are_rejected() {
        for tags in ["<Tag><Key>a</Key></Tag>", "<Tag><Value>a</Value></Tag>", "<Other/>", "</TagSet><TagSet>"] {
            assert_eq!(read(tags), Err(Code::MalformedXML), "{tags}");
        }
        let twice = "<Tag><Key>a</Key><Value/></Tag>".repeat(2);
        assert_eq!(read(&twice), Err(Code::InvalidTag));
        assert!(parse_tagging_xml(b"<Tagging/>", TaggedResource::Bucket).is_err());
    }
}
