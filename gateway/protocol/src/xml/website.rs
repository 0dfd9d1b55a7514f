//! Reads and writes a bucket's website configuration.

use super::input::set_once;
use super::position::too_many_elements_error;
use super::read::malformed_xml;
use super::{XmlDocument, XmlReader, trim_xml_whitespace};
use crate::error::S3Error;
use crate::website::{MAX_ROUTING_RULES, RoutingRule, WebsiteConfiguration, WebsiteRedirect};

/// Parses and validates the body of PutBucketWebsite.
///
/// # Errors
/// `MalformedXML`, or the errors of [`WebsiteConfiguration::validate`].
pub fn parse_website_xml(document: &[u8]) -> Result<WebsiteConfiguration, S3Error> {
    XmlReader::for_setting(document, "WebsiteConfiguration")?.parse_with(|reader| {
        let mut global_redirect = None;
        let mut index = None;
        let mut error = None;
        let mut rules = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "RedirectAllRequestsTo" => {
                    set_once(&mut global_redirect, read_redirect(reader, &["HostName", "Protocol"])?)?
                }
                "IndexDocument" => set_once(&mut index, read_single_child(reader, "Suffix")?)?,
                "ErrorDocument" => set_once(&mut error, read_single_child(reader, "Key")?)?,
                "RoutingRules" => set_once(&mut rules, read_rules(reader)?)?,
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        if global_redirect.as_ref().is_some_and(|global_redirect: &WebsiteRedirect| global_redirect.host.is_none())
            || global_redirect.is_none() && index.is_none()
        {
            return Err(malformed_xml());
        }
        let index = index.unwrap_or_default();
        let rules = rules.unwrap_or_default();
        let website = WebsiteConfiguration { redirect_all: global_redirect, index, error, rules };
        website.validate()?;
        Ok(website)
    })
}

/// Reads the current element, which must have exactly one child, named `child_name`. Returns the child's non-empty
/// text.
fn read_single_child(reader: &mut XmlReader<'_>, child_name: &str) -> Result<String, S3Error> {
    let mut text_value = None;
    while let Some(name) = reader.enter_next_child()? {
        if name != child_name {
            return Err(malformed_xml());
        }
        set_once(&mut text_value, reader.read_text_and_leave()?)?;
    }
    text_value.filter(|text: &String| !text.is_empty()).ok_or_else(malformed_xml)
}

fn read_rules(reader: &mut XmlReader<'_>) -> Result<Vec<RoutingRule>, S3Error> {
    let mut rules = Vec::new();
    while let Some(name) = reader.enter_next_child()? {
        if name != "RoutingRule" {
            return Err(malformed_xml());
        }
        if rules.len() == MAX_ROUTING_RULES {
            return Err(too_many_elements_error("RoutingRule", MAX_ROUTING_RULES));
        }
        let mut condition = None;
        let mut redirect = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "Condition" => set_once(&mut condition, read_condition(reader)?)?,
                "Redirect" => {
                    const REDIRECT_ELEMENTS: [&str; 5] =
                        ["HostName", "Protocol", "HttpRedirectCode", "ReplaceKeyPrefixWith", "ReplaceKeyWith"];
                    set_once(&mut redirect, read_redirect(reader, &REDIRECT_ELEMENTS)?)?;
                }
                _ => return Err(malformed_xml()),
            }
        }
        let (start, error) = condition.unwrap_or_default();
        let redirect = redirect.filter(|redirect| *redirect != WebsiteRedirect::default()).ok_or_else(malformed_xml)?;
        rules.push(RoutingRule { start, error, redirect });
    }
    if rules.is_empty() { Err(malformed_xml()) } else { Ok(rules) }
}

/// Reads a routing rule's condition: the key prefix and the HTTP error code.
fn read_condition(reader: &mut XmlReader<'_>) -> Result<(Option<String>, Option<u16>), S3Error> {
    let mut start = None;
    let mut error = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "KeyPrefixEquals" => set_once(&mut start, reader.read_text_and_leave()?)?,
            "HttpErrorCodeReturnedEquals" => set_once(&mut error, parse_status_code(&reader.read_text_and_leave()?)?)?,
            _ => return Err(malformed_xml()),
        }
    }
    if start.is_none() && error.is_none() { Err(malformed_xml()) } else { Ok((start, error)) }
}

/// Reads a redirect, allowing only the children in `elements`.
fn read_redirect(reader: &mut XmlReader<'_>, elements: &[&str]) -> Result<WebsiteRedirect, S3Error> {
    let mut redirect = WebsiteRedirect::default();
    while let Some(name) = reader.enter_next_child()? {
        let text = reader.read_text_and_leave()?;
        match name.as_str() {
            other if !elements.contains(&other) => return Err(malformed_xml()),
            "HostName" => set_once(&mut redirect.host, text)?,
            "Protocol" => set_once(&mut redirect.protocol, text)?,
            "HttpRedirectCode" => set_once(&mut redirect.status, parse_status_code(&text)?)?,
            "ReplaceKeyPrefixWith" => set_once(&mut redirect.key_start, text)?,
            _ => set_once(&mut redirect.key, text)?,
        }
    }
    Ok(redirect)
}

fn parse_status_code(text: &str) -> Result<u16, S3Error> {
    trim_xml_whitespace(text).parse().map_err(|_| malformed_xml())
}

/// Builds the GetBucketWebsite response.
pub fn website_to_xml(website: &WebsiteConfiguration) -> XmlDocument {
    let mut document = XmlDocument::new("WebsiteConfiguration");
    if let Some(global_redirect) = &website.redirect_all {
        document.open("RedirectAllRequestsTo");
        write_redirect(&mut document, global_redirect);
        return document;
    }
    document.open("IndexDocument").text_element("Suffix", &website.index).close();
    if let Some(error) = &website.error {
        document.open("ErrorDocument").text_element("Key", error).close();
    }
    if !website.rules.is_empty() {
        document.open("RoutingRules");
        for RoutingRule { start, error, redirect } in &website.rules {
            document.open("RoutingRule");
            if start.is_some() || error.is_some() {
                document.open("Condition").optional_element("KeyPrefixEquals", start.as_deref());
                let error = error.map(|error| error.to_string());
                document.optional_element("HttpErrorCodeReturnedEquals", error.as_deref()).close();
            }
            document.open("Redirect");
            write_redirect(&mut document, redirect);
            document.close().close();
        }
        document.close();
    }
    document
}

fn write_redirect(document: &mut XmlDocument, redirect: &WebsiteRedirect) {
    let status = redirect.status.map(|status| status.to_string());
    document
        .optional_element("HostName", redirect.host.as_deref())
        .optional_element("HttpRedirectCode", status.as_deref())
        .optional_element("Protocol", redirect.protocol.as_deref())
        .optional_element("ReplaceKeyPrefixWith", redirect.key_start.as_deref())
        .optional_element("ReplaceKeyWith", redirect.key.as_deref());
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::error::Code;

    fn read(content: &str) -> Result<WebsiteConfiguration, Code> {
        let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
        parse_website_xml(document.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn a_website_that_was_written_is_read() {
        let rules = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>e</Key></ErrorDocument>\
            <RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a/</KeyPrefixEquals>\
            <HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition><Redirect><HostName>h</HostName>\
            <Protocol>https</Protocol><HttpRedirectCode>302</HttpRedirectCode><ReplaceKeyWith/></Redirect></RoutingRule>\
            <RoutingRule><Redirect><ReplaceKeyPrefixWith>b/</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules>";
        let global_redirect = "<RedirectAllRequestsTo><HostName>h</HostName></RedirectAllRequestsTo>";
        for content in [rules, global_redirect] {
            let website = read(content).unwrap();
            assert_eq!(parse_website_xml(website_to_xml(&website).finish().as_bytes()).unwrap(), website);
        }
        assert_eq!(read(rules).unwrap().rules[0].redirect.key.as_deref(), Some(""));
    }

    #[test]
    fn missing_or_unknown_elements_are_malformed() {
        const INDEX: &str = "<IndexDocument><Suffix>i</Suffix></IndexDocument>";
        for content in [
            String::new(),
            "<ErrorDocument><Key>e</Key></ErrorDocument>".to_owned(),
            "<RedirectAllRequestsTo><Protocol>http</Protocol></RedirectAllRequestsTo>".to_owned(),
            "<RedirectAllRequestsTo><HostName>h</HostName><ReplaceKeyWith>k</ReplaceKeyWith></RedirectAllRequestsTo>"
                .to_owned(),
            format!("{INDEX}{INDEX}"),
            format!("{INDEX}<RoutingRules></RoutingRules>"),
            format!("{INDEX}<RoutingRules><RoutingRule><Redirect/></RoutingRule></RoutingRules>"),
            format!("{INDEX}<Other/>"),
        ] {
            assert_eq!(read(&content), Err(Code::MalformedXML), "{content}");
        }
        assert_eq!(read("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>"), Err(Code::InvalidArgument));
    }
}
