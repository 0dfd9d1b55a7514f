//! Pull parser for XML from clients. It rejects DTDs and custom entities, limits nesting depth, and reports anything
//! not well formed as `MalformedXML`. The code that reads the body limits its length.

use quick_xml::events::{BytesDecl, BytesRef, Event};

use super::position::{ElementPath, malformed_because};
use super::well_formed::{
    is_valid_comment, is_valid_declaration, is_valid_instruction, is_valid_name, is_valid_text, parse_attributes,
    resolve_reference, trim_xml_whitespace,
};
use super::write::is_xml_representable;
use crate::error::{Code, S3Error};

/// How deep elements may be nested; S3's own inputs need four.
pub const MAX_DEPTH: usize = 16;

/// Root elements, and the names that the AWS SDK for JavaScript gave them up to version 3.30: those of their types.
const ROOT_ALIASES: [(&str, &str); 4] = [
    ("CompleteMultipartUpload", "CompletedMultipartUpload"),
    ("LegalHold", "ObjectLockLegalHold"),
    ("LifecycleConfiguration", "BucketLifecycleConfiguration"),
    ("Retention", "ObjectLockRetention"),
];

/// Rejects a document nested more than `max_depth` elements deep, for a limit stricter than [`MAX_DEPTH`]. Malformed
/// input is left for the document's parser to reject.
///
/// # Errors
/// `MalformedXML`.
pub fn check_depth(document: &[u8], max_depth: usize) -> Result<(), S3Error> {
    if max_depth >= MAX_DEPTH {
        return Ok(());
    }
    let Ok((mut reader, _)) = XmlReader::enter_root(document) else { return Ok(()) };
    while reader.depth <= max_depth {
        match reader.next_event() {
            Ok(Event::Start(_)) => reader.increase_depth()?,
            Ok(Event::End(_)) => reader.decrease_depth()?,
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => {}
        }
    }
    Err(too_deep_error(max_depth))
}

fn too_deep_error(max_depth: usize) -> S3Error {
    S3Error::with_message(
        Code::MalformedXML,
        format!("The XML you provided is nested more than {max_depth} elements deep."),
    )
}

/// Reads a document element by element. After `enter_next_child` enters an element, the caller reads the element's children,
/// reads its text, or skips it.
pub struct XmlReader<'a> {
    parser: quick_xml::Reader<&'a [u8]>,
    /// Whether the whole document is ASCII.
    is_ascii: bool,
    depth: usize,
    /// Whether any parser event has been read, after which an XML declaration is invalid.
    has_read_event: bool,
    /// Whether the document is a stored setting, whose text will be written back in responses.
    is_setting: bool,
    position: ElementPath,
}

impl<'a> XmlReader<'a> {
    /// Enters the root element of a document that is stored and later returned. Unlike with [`Self::new`], a character
    /// reference such as `&#x1;` in its text is `MalformedXML`, because no response could represent it.
    pub fn for_setting(document: &'a [u8], root: &str) -> Result<Self, S3Error> {
        Ok(Self { is_setting: true, ..Self::new(document, root)? })
    }

    /// Enters the root element, which must have this name or its alias. Namespaces and prefixes are ignored, as S3
    /// does.
    pub fn new(document: &'a [u8], root: &str) -> Result<Self, S3Error> {
        match Self::enter_root(document)? {
            (reader, name) if name == root || ROOT_ALIASES.contains(&(root, &name)) => Ok(reader),
            _ => Err(malformed_because(format_args!("the root element must be {root}"))),
        }
    }

    /// Runs `parse` on the document. If `parse` fails with a `MalformedXML` that has no message, adds the name of the
    /// element that was read last.
    pub fn parse_with<T>(mut self, parse: impl FnOnce(&mut Self) -> Result<T, S3Error>) -> Result<T, S3Error> {
        parse(&mut self).map_err(|error| self.position.annotate_error(error))
    }

    /// Enters the root element and returns its name.
    pub(super) fn enter_root(document: &'a [u8]) -> Result<(Self, String), S3Error> {
        let text = std::str::from_utf8(document).map_err(|_| malformed_because("the body is not UTF-8"))?;
        // The parser accepts characters that XML forbids, and a key taken from invalid XML could name the wrong object.
        if !is_xml_representable(text) {
            return Err(malformed_because("the body contains a character that XML does not allow"));
        }
        // XML allows nothing before the declaration, but a shell's here-document often begins with white space.
        let text = Some(text.trim_ascii_start()).filter(|rest| rest.starts_with("<?xml")).unwrap_or(text);
        let mut parser = quick_xml::Reader::from_str(text);
        parser.config_mut().expand_empty_elements = true;
        let mut reader = Self {
            parser,
            is_ascii: text.is_ascii(),
            depth: 0,
            has_read_event: false,
            is_setting: false,
            position: ElementPath::default(),
        };
        let name = reader.enter_next_child().and_then(|name| name.ok_or_else(malformed_xml));
        let name = name.map_err(|error| reader.position.annotate_error(error))?;
        Ok((reader, name))
    }

    /// Enters the next child of the current element and returns its name. At the end of the current element, leaves it
    /// and returns `None`. Text between elements must be white space.
    pub fn enter_next_child(&mut self) -> Result<Option<String>, S3Error> {
        loop {
            match self.next_event()? {
                Event::Start(start) => {
                    let name = start.local_name().as_ref().to_owned();
                    self.increase_depth()?;
                    return Ok(Some(name));
                }
                Event::End(_) => {
                    self.decrease_depth()?;
                    return Ok(None);
                }
                Event::Text(text) if trim_xml_whitespace(&text).is_empty() => {}
                // Decoding with the wrong encoding would yield a different key.
                Event::Decl(declaration) if declares_another_encoding(&declaration, self.is_ascii) => {
                    return Err(malformed_xml());
                }
                Event::Comment(_) | Event::PI(_) | Event::Decl(_) => {}
                _ => return Err(malformed_xml()),
            }
        }
    }

    /// Returns the text of the current element and leaves it. The element must have no children. White space is kept.
    pub fn read_text_and_leave(&mut self) -> Result<String, S3Error> {
        let mut out = String::new();
        loop {
            match self.next_event()? {
                Event::Text(text) => out.push_str(&text.xml10_content()),
                Event::CData(text) => out.push_str(&text.xml10_content()),
                Event::GeneralRef(reference) => out.push(resolve_character(&reference)?),
                Event::Comment(_) | Event::PI(_) => {}
                Event::End(_) if !self.is_setting || super::is_xml_representable(&out) => {
                    self.decrease_depth()?;
                    return Ok(out);
                }
                _ => return Err(malformed_xml()),
            }
        }
    }

    /// Skips the rest of the current element, including its children.
    pub fn skip_element(&mut self) -> Result<(), S3Error> {
        let parent_depth = self.depth.saturating_sub(1);
        while self.depth > parent_depth {
            match self.next_event()? {
                Event::Start(_) => self.increase_depth()?,
                Event::End(_) => self.decrease_depth()?,
                Event::DocType(_) | Event::Eof => return Err(malformed_xml()),
                Event::GeneralRef(reference) => {
                    resolve_character(&reference)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that no content follows the root element. Call it after leaving the root element.
    pub fn finish(self) -> Result<(), S3Error> {
        self.parse_with(Self::expect_end)
    }

    /// Checks that no content follows the root element. Use it instead of [`Self::finish`] within [`Self::parse_with`].
    pub fn expect_end(&mut self) -> Result<(), S3Error> {
        if self.depth != 0 {
            return Err(malformed_xml());
        }
        loop {
            match self.next_event()? {
                Event::Eof => return Ok(()),
                Event::Text(text) if trim_xml_whitespace(&text).is_empty() => {}
                Event::Comment(_) | Event::PI(_) => {}
                _ => return Err(malformed_xml()),
            }
        }
    }

    /// Returns the next parser event, after checking that it is well formed.
    pub(super) fn next_event(&mut self) -> Result<Event<'a>, S3Error> {
        let event = self.parser.read_event().map_err(|_| malformed_xml())?;
        let is_first = !std::mem::replace(&mut self.has_read_event, true);
        let is_well_formed = match &event {
            Event::Start(start) => {
                is_valid_name(start.name().as_ref()) && parse_attributes(start.attributes_raw()).is_some()
            }
            Event::Text(text) => is_valid_text(text),
            Event::Comment(comment) => is_valid_comment(comment),
            Event::PI(instruction) => is_valid_instruction(instruction),
            Event::Decl(declaration) => is_first && is_valid_declaration(declaration),
            _ => true,
        };
        if !is_well_formed {
            return Err(malformed_xml());
        }
        match &event {
            Event::Start(start) => self.position.open(start.local_name().as_ref()),
            Event::End(_) => self.position.close(),
            _ => {}
        }
        Ok(event)
    }

    pub(super) fn increase_depth(&mut self) -> Result<(), S3Error> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err(too_deep_error(MAX_DEPTH)) } else { Ok(()) }
    }

    pub(super) fn decrease_depth(&mut self) -> Result<(), S3Error> {
        self.depth = self.depth.checked_sub(1).ok_or_else(malformed_xml)?;
        Ok(())
    }
}

/// An ASCII document may also declare the default encoding of Java or .NET, which cannot change its meaning.
fn declares_another_encoding(declaration: &BytesDecl<'_>, is_ascii: bool) -> bool {
    let is_one_of = |name: &str, names: &[&str]| names.iter().any(|known| name.eq_ignore_ascii_case(known));
    let is_compatible = |name: &str| {
        is_one_of(name, &["utf-8", "utf8", "us-ascii"])
            || is_ascii && is_one_of(name, &["iso-8859-1", "utf-16", "windows-1252"])
    };
    declaration.encoding().is_some_and(|name| !name.is_ok_and(|name| is_compatible(&name)))
}

pub(super) fn resolve_character(reference: &BytesRef<'_>) -> Result<char, S3Error> {
    resolve_reference(reference).ok_or_else(malformed_xml)
}

/// Returns `MalformedXML` without a message. [`Reader::parse_with`] then adds the name of the element at fault.
pub fn malformed_xml() -> S3Error {
    Code::MalformedXML.into()
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The texts of all children of the root.
    fn child_texts(document: &str) -> Result<Vec<(String, String)>, S3Error> {
        let mut reader = XmlReader::new(document.as_bytes(), "R")?;
        let mut out = Vec::new();
        while let Some(name) = reader.enter_next_child()? {
            out.push((name, reader.read_text_and_leave()?));
        }
        reader.finish()?;
        Ok(out)
    }

    fn is_malformed(document: &str) -> bool {
        matches!(child_texts(document), Err(error) if error.code == Code::MalformedXML)
    }

    #[test]
    fn text_is_unescaped_and_keeps_its_white_space() {
        let document = "<?xml version=\"1.0\"?>\n<s3:R xmlns:s3=\"x\"> <A> a&amp;&#x41;&#66;<![CDATA[<c>]]> </A>\n<B/><!-- c --></s3:R>\n";
        let children = child_texts(document).unwrap();
        assert_eq!(children, [("A".to_owned(), " a&AB<c> ".to_owned()), ("B".to_owned(), String::new())]);
    }

    proptest::proptest! {
        #[test]
        fn written_text_round_trips(text in "\\PC*|[\t\n\r\u{20}-\u{7f}]*") {
            proptest::prop_assume!(is_xml_representable(&text));
            let mut document = crate::xml::XmlDocument::without_namespace("R");
            document.text_element("A", &text).encoded_element("B", &text, crate::xml::KeyEncoding::Plain);
            let children = child_texts(&document.finish()).unwrap();
            proptest::prop_assert_eq!(children, [("A".to_owned(), text.clone()), ("B".to_owned(), text)]);
        }
    }

    #[test]
    fn malformed_documents_are_rejected() {
        for document in [
            "",
            "<R>",
            "<R><A></R>",
            "<R><A></B></R>",
            "<Other></Other>",
            "<R/><R/>",
            "<R>text</R>",
            "<R><A>&unknown;</A></R>",
            "<R><A>& </A></R>",
            "<R><A>&#0;</A></R>",
            "<R><A><B/></A></R>",
            "no xml",
            // Outside of the root.
            "text<R/>",
            "<R/>text",
            "<R/>&#32;",
            "<R/><![CDATA[ ]]>",
            "\u{a0}<R/>",
            "<R/>\u{2028}",
            "<R>\u{3000}<A/></R>",
            "\u{feff}\u{feff}<R/>",
            "<R/></R>",
            // Comments and instructions.
            "<R><!-- a--b --></R>",
            "<R><!-- a ---></R>",
            "<R><!--></R>",
            "<R><!---></R>",
            "<R><?xml version='1.0'?></R>",
            "<!-- --><?xml version='1.0'?><R/>",
            "<?xml version='1.0'?><?xml version='1.0'?><R/>",
            "<?xml?><R/>",
            "<?xml encoding='UTF-8'?><R/>",
            "<R><?XML a?></R>",
            "<R><? a?></R>",
            "<R/><?xml version='1.0'?>",
            // Names and attributes.
            "<R><1/></R>",
            "<R>< A/></R>",
            "<R><A/ ></R>",
            "<R><A x/></R>",
            "<R><A x=1/></R>",
            "<R><A x='1'y='2'/></R>",
            "<R><A x='1' x='2'/></R>",
            "<R><A x='<'/></R>",
            "<R><A x='&'/></R>",
            "<R><A x='&unknown;'/></R>",
            "<R x='1' x='1'><A/></R>",
            "<R><A></A x='1'></R>",
            "<R><A></ A></R>",
            "<R><A\u{a0}x='1'/></R>",
            // Texts.
            "<R><A>]]></A></R>",
            "<R><A>&#X41;</A></R>",
            "<R><A>&#+65;</A></R>",
            "<R><A>&amp</A></R>",
        ] {
            assert!(is_malformed(document), "{document}");
        }
        assert!(XmlReader::new(b"<R>\xff</R>", "R").is_err());
    }

    #[test]
    fn skipped_elements_must_be_well_formed() {
        let skipped = |content: &str| {
            let document = format!("<R><A>{content}</A></R>");
            let mut reader = XmlReader::new(document.as_bytes(), "R").unwrap();
            reader.enter_next_child().unwrap();
            reader.skip_element().and_then(|()| reader.enter_next_child()).and_then(|_| reader.finish())
        };
        for content in ["", "text", "<B x='1'>t<!-- c --><?p i?>&lt;</B>", "<![CDATA[]]]]><![CDATA[>]]>"] {
            assert!(skipped(content).is_ok(), "{content}");
        }
        for content in
            ["<B x/>", "<B x='1' x='1'/>", "<1/>", "<!-- -- -->", "]]>", "<?xml version='1.0'?>", "&a;", "<B>"]
        {
            assert!(skipped(content).is_err(), "{content}");
        }
    }

    #[test]
    fn unusual_but_well_formed_documents_are_accepted() {
        for document in [
            "\u{feff}<?xml version=\"1.0\" encoding='UTF-8' standalone=\"yes\" ?>\r\n<R\n>\t<A x = '>' y=\"&amp;'\">a</A ></R >\n<?p?>",
            "<!----><R><!-- - --><A>a</A></R><!-- a -->",
            "<s3:R xmlns:s3='x' xmlns='y'><s3:A>a</s3:A></s3:R>",
            "<R><A><![CDATA[a]]></A></R>",
        ] {
            assert_eq!(child_texts(document).unwrap(), [("A".to_owned(), "a".to_owned())], "{document}");
        }
    }

    #[test]
    fn a_setting_rejects_text_that_cannot_round_trip() {
        let text =
            |document: &str| XmlReader::for_setting(document.as_bytes(), "R").unwrap().read_text_and_leave().ok();
        assert_eq!((text("<R>a&#x1;</R>"), text("<R>a&#10;</R>")), (None, Some("a\n".to_owned())));
    }

    #[test]
    fn a_character_that_xml_cannot_carry_is_refused_wherever_it_stands() {
        for bad in ['\0', '\u{1}', '\u{8}', '\u{b}', '\u{c}', '\u{e}', '\u{1f}', '\u{fffe}', '\u{ffff}'] {
            for document in [
                format!("<R><A>a{bad}</A></R>"),
                format!("<R><A><![CDATA[{bad}]]></A></R>"),
                format!("<R><A x=\"{bad}\"/></R>"),
                format!("<R><!--{bad}--></R>"),
                format!("<R/>{bad}"),
            ] {
                assert!(is_malformed(&document), "{document:?}");
            }
        }
        assert_eq!(
            child_texts("<R><A>\t\u{7f}\u{80}\u{fffd}&#x1;&#xffff;</A></R>").unwrap()[0].1,
            "\t\u{7f}\u{80}\u{fffd}\u{1}\u{ffff}"
        );
    }

    #[test]
    fn a_document_of_another_encoding_is_refused() {
        for encoding in ["UTF-8", "utf-8", "US-ASCII"] {
            assert!(
                !is_malformed(&format!("<?xml version='1.0' encoding='{encoding}'?><R><A>a</A></R>")),
                "{encoding}"
            );
        }
        let declared =
            |encoding: &str, text: &str| format!("<?xml version='1.0' encoding='{encoding}'?><R><A>{text}</A></R>");
        for encoding in ["ISO-8859-1", "UTF-16"] {
            assert!(is_malformed(&declared(encoding, "ä")) && !is_malformed(&declared(encoding, "a")), "{encoding}");
        }
        assert!(is_malformed(&declared("UTF-7", "a")));
        assert!(!is_malformed("<?xml version='1.0'?><R><A>a</A></R>"));
    }

    #[test]
    fn document_types_are_refused() {
        assert!(is_malformed("<!DOCTYPE R [<!ENTITY a \"aaaa\">]><R><A>&a;</A></R>"));
        assert!(is_malformed("<R><!DOCTYPE R><A/></R>"));
        let mut reader = XmlReader::new(b"<R><A>&a;</A></R>", "R").unwrap();
        assert_eq!(reader.enter_next_child().unwrap().as_deref(), Some("A"));
        assert!(reader.skip_element().is_err());
    }

    #[test]
    fn depth_is_bounded() {
        let document = format!("<R>{}{}</R>", "<A>".repeat(100), "</A>".repeat(100));
        let mut reader = XmlReader::new(document.as_bytes(), "R").unwrap();
        reader.enter_next_child().unwrap();
        assert!(reader.skip_element().is_err());
    }

    #[test]
    fn skipping_leaves_one_element_only() {
        let mut reader = XmlReader::new(b"<R><A><B>b<C/></B></A><D>d</D></R>", "R").unwrap();
        assert_eq!(reader.enter_next_child().unwrap().as_deref(), Some("A"));
        reader.skip_element().unwrap();
        assert_eq!(reader.enter_next_child().unwrap().as_deref(), Some("D"));
        assert_eq!(reader.read_text_and_leave().unwrap(), "d");
        assert_eq!(reader.enter_next_child().unwrap(), None);
        reader.finish().unwrap();
    }
}
