//! Reads and writes CORS configurations.

use super::input::set_once;
use super::position::too_many_elements_error;
use super::read::malformed_xml;
use super::{XmlDocument, XmlReader, trim_xml_whitespace};
use crate::cors::{CorsConfiguration, CorsRule, MAX_CORS_RULES};
use crate::error::S3Error;

/// Parses and validates the body of PutBucketCors.
///
/// # Errors
/// `MalformedXML`, or the errors of [`CorsRule::validate`].
pub fn parse_cors_xml(document: &[u8]) -> Result<CorsConfiguration, S3Error> {
    XmlReader::for_setting(document, "CORSConfiguration")?.parse_with(|reader| {
        let mut rules = Vec::new();
        while let Some(name) = reader.enter_next_child()? {
            if name != "CORSRule" {
                return Err(malformed_xml());
            }
            if rules.len() == MAX_CORS_RULES {
                return Err(too_many_elements_error("CORSRule", MAX_CORS_RULES));
            }
            let rule = read_rule(reader)?;
            rule.validate()?;
            rules.push(rule);
        }
        reader.expect_end()?;
        if rules.is_empty() { Err(malformed_xml()) } else { Ok(CorsConfiguration(rules)) }
    })
}

fn read_rule(reader: &mut XmlReader<'_>) -> Result<CorsRule, S3Error> {
    let mut rule = CorsRule::default();
    while let Some(name) = reader.enter_next_child()? {
        let text = reader.read_text_and_leave()?;
        match name.as_str() {
            "ID" => set_once(&mut rule.id, text)?,
            "AllowedOrigin" => rule.origins.push(text),
            "AllowedMethod" => rule.methods.push(text),
            "AllowedHeader" => rule.headers.push(text),
            "ExposeHeader" => rule.exposed.push(text),
            "MaxAgeSeconds" => {
                set_once(&mut rule.max_age_seconds, trim_xml_whitespace(&text).parse().map_err(|_| malformed_xml())?)?
            }
            _ => return Err(malformed_xml()),
        }
    }
    if rule.origins.is_empty() || rule.methods.is_empty() { Err(malformed_xml()) } else { Ok(rule) }
}

/// Builds the GetBucketCors response.
pub fn cors_to_xml(cors: &CorsConfiguration) -> XmlDocument {
    let mut document = XmlDocument::new("CORSConfiguration");
    for rule in &cors.0 {
        document.open("CORSRule").optional_element("ID", rule.id.as_deref());
        let lists = [
            ("AllowedHeader", &rule.headers),
            ("AllowedMethod", &rule.methods),
            ("AllowedOrigin", &rule.origins),
            ("ExposeHeader", &rule.exposed),
        ];
        for (name, values) in lists {
            for value in values {
                document.text_element(name, value);
            }
        }
        if let Some(age) = rule.max_age_seconds {
            document.display_element("MaxAgeSeconds", age);
        }
        document.close();
    }
    document
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::error::Code;

    const RULE: &str = "<CORSRule><ID>x</ID><AllowedOrigin>http://a</AllowedOrigin><AllowedOrigin>*</AllowedOrigin>\
                        <AllowedMethod>GET</AllowedMethod><AllowedHeader>*</AllowedHeader>\
                        <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>3000</MaxAgeSeconds></CORSRule>";

    fn read(rules: &str) -> Result<CorsConfiguration, Code> {
        let document = format!("<CORSConfiguration>{rules}</CORSConfiguration>");
        parse_cors_xml(document.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn rules_that_were_written_are_read() {
        let cors = read(RULE).unwrap();
        assert_eq!((cors.0[0].origins.len(), cors.0[0].max_age_seconds), (2, Some(3000)));
        assert_eq!(parse_cors_xml(cors_to_xml(&cors).finish().as_bytes()).unwrap(), cors);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let without = |element: &str| {
            let (start, rest) = RULE.split_once(&format!("<{element}>")).unwrap();
            format!("{start}{}", rest.split_once(&format!("</{element}>")).unwrap().1)
        };
        for rules in ["".to_owned(), without("AllowedMethod"), RULE.repeat(101), RULE.replace("3000", "-1")] {
            assert_eq!(read(&rules), Err(Code::MalformedXML), "{rules}");
        }
        assert_eq!(read(&RULE.replace("GET", "EAT")), Err(Code::InvalidRequest));
        assert!(read(&without("MaxAgeSeconds")).is_ok() && read(&RULE.repeat(100)).is_ok());
    }
}
