//! A bucket's default encryption, which applies when a request specifies none.
//!
//! Source: API Reference, PutBucketEncryption.

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlDocument, XmlReader, malformed_xml, set_once, trim_xml_whitespace};
use serde::{Deserialize, Serialize};

use super::requested::validate_kms_key_id;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultEncryptionKind {
    S3,
    Kms { key: Option<String>, bucket_key: bool },
}

/// A bucket's encryption configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketEncryption {
    pub kind: DefaultEncryptionKind,
    /// Whether SSE-C uploads are rejected.
    pub blocks_customers: bool,
}

impl BucketEncryption {
    /// Decodes the stored setting. An unreadable value falls back to SSE-S3, so that objects are still encrypted.
    pub fn decode(setting: &[u8]) -> Self {
        serde_json::from_slice(setting).unwrap_or(Self { kind: DefaultEncryptionKind::S3, blocks_customers: false })
    }

    /// Encodes the configuration as a bucket setting.
    ///
    /// # Errors
    /// `InternalError`.
    pub fn encode(&self) -> Result<Bytes, S3Error> {
        Ok(serde_json::to_vec(self).map_err(|_| Code::InternalError)?.into())
    }

    /// Parses the body of PutBucketEncryption.
    ///
    /// # Errors
    /// `MalformedXML`, `InvalidArgument` for a key id without SSE-KMS, `NotImplemented` for dual-layer encryption.
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        XmlReader::for_setting(document, "ServerSideEncryptionConfiguration")?.parse_with(|reader| {
            if reader.enter_next_child()?.as_deref() != Some("Rule") {
                return Err(malformed_xml());
            }
            let mut by_default = None;
            let mut bucket_key = None;
            let mut blocked = None;
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "ApplyServerSideEncryptionByDefault" => {
                        set_once(&mut by_default, read_default_encryption(reader)?)?
                    }
                    "BucketKeyEnabled" => set_once(&mut bucket_key, parse_boolean(&reader.read_text_and_leave()?)?)?,
                    "BlockedEncryptionTypes" => set_once(&mut blocked, read_blocks_sse_c(reader)?)?,
                    _ => return Err(malformed_xml()),
                }
            }
            if reader.enter_next_child()?.is_some() {
                return Err(malformed_xml());
            }
            reader.expect_end()?;
            let kind = match by_default {
                Some((algorithm, key)) => match (algorithm.as_str(), key) {
                    ("AES256", None) => DefaultEncryptionKind::S3,
                    ("AES256", Some(_)) => {
                        let message = "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms";
                        return Err(S3Error::with_message(Code::InvalidArgument, message));
                    }
                    ("aws:kms", key) => {
                        let key = key.map(validate_kms_key_id).transpose()?;
                        DefaultEncryptionKind::Kms { key, bucket_key: bucket_key.unwrap_or(false) }
                    }
                    ("aws:kms:dsse", _) => return Err(Code::NotImplemented.into()),
                    _ => return Err(malformed_xml()),
                },
                // A rule may exist only to block an encryption type.
                None if blocked.is_some() || bucket_key.is_some() => DefaultEncryptionKind::S3,
                None => return Err(malformed_xml()),
            };
            Ok(Self { kind, blocks_customers: blocked.unwrap_or(false) })
        })
    }

    /// Builds the GetBucketEncryption response.
    pub fn to_xml(&self) -> XmlDocument {
        let mut document = XmlDocument::new("ServerSideEncryptionConfiguration");
        document.open("Rule").open("ApplyServerSideEncryptionByDefault");
        let bucket_key = match &self.kind {
            DefaultEncryptionKind::S3 => {
                document.text_element("SSEAlgorithm", "AES256").close();
                false
            }
            DefaultEncryptionKind::Kms { key, bucket_key } => {
                document
                    .text_element("SSEAlgorithm", "aws:kms")
                    .optional_element("KMSMasterKeyID", key.as_deref())
                    .close();
                *bucket_key
            }
        };
        document.display_element("BucketKeyEnabled", bucket_key);
        if self.blocks_customers {
            document.open("BlockedEncryptionTypes").text_element("EncryptionType", "SSE-C").close();
        }
        document.close();
        document
    }
}

/// Reads `ApplyServerSideEncryptionByDefault`, and returns the algorithm and the optional KMS key id.
fn read_default_encryption(reader: &mut XmlReader<'_>) -> Result<(String, Option<String>), S3Error> {
    let mut algorithm = None;
    let mut key = None;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "SSEAlgorithm" => set_once(&mut algorithm, trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned())?,
            "KMSMasterKeyID" => set_once(&mut key, trim_xml_whitespace(&reader.read_text_and_leave()?).to_owned())?,
            _ => return Err(malformed_xml()),
        }
    }
    Ok((algorithm.ok_or_else(malformed_xml)?, key.filter(|key| !key.is_empty())))
}

/// Reads `BlockedEncryptionTypes` and returns whether SSE-C is blocked.
fn read_blocks_sse_c(reader: &mut XmlReader<'_>) -> Result<bool, S3Error> {
    let mut blocks = false;
    while let Some(name) = reader.enter_next_child()? {
        match (name.as_str(), trim_xml_whitespace(&reader.read_text_and_leave()?)) {
            ("EncryptionType", "SSE-C") => blocks = true,
            ("EncryptionType", "NONE") => {}
            _ => return Err(malformed_xml()),
        }
    }
    Ok(blocks)
}

fn parse_boolean(text: &str) -> Result<bool, S3Error> {
    match trim_xml_whitespace(text) {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(malformed_xml()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parse(rule: &str) -> Result<BucketEncryption, Code> {
        let document = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
        BucketEncryption::parse(document.as_bytes()).map_err(|error| error.code)
    }

    fn rule_xml(by_default: &str, rest: &str) -> String {
        let start = "<Rule><ApplyServerSideEncryptionByDefault>";
        format!("{start}{by_default}</ApplyServerSideEncryptionByDefault>{rest}</Rule>")
    }

    #[test]
    fn written_values_round_trip() {
        let kms = DefaultEncryptionKind::Kms { key: Some("one".to_owned()), bucket_key: true };
        for default in [
            BucketEncryption { kind: DefaultEncryptionKind::S3, blocks_customers: false },
            BucketEncryption { kind: DefaultEncryptionKind::S3, blocks_customers: true },
            BucketEncryption { kind: kms, blocks_customers: true },
            BucketEncryption {
                kind: DefaultEncryptionKind::Kms { key: None, bucket_key: false },
                blocks_customers: false,
            },
        ] {
            assert_eq!(BucketEncryption::parse(default.to_xml().finish().as_bytes()).unwrap(), default);
            assert_eq!(BucketEncryption::decode(&default.encode().unwrap()), default);
        }
        assert_eq!(BucketEncryption::decode(b"?").kind, DefaultEncryptionKind::S3);
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        let aes = "<SSEAlgorithm>AES256</SSEAlgorithm>";
        assert_eq!(parse(&rule_xml(aes, "")).unwrap().kind, DefaultEncryptionKind::S3);
        let two_rules = rule_xml(aes, "").repeat(2);
        let key = format!("{aes}<KMSMasterKeyID>one</KMSMasterKeyID>");
        for (rules, code) in [
            ("", Code::MalformedXML),
            ("<Rule/>", Code::MalformedXML),
            (&two_rules, Code::MalformedXML),
            (&rule_xml("", ""), Code::MalformedXML),
            (&rule_xml("<SSEAlgorithm>AES128</SSEAlgorithm>", ""), Code::MalformedXML),
            (&rule_xml(aes, "<BucketKeyEnabled>yes</BucketKeyEnabled>"), Code::MalformedXML),
            (&rule_xml("<SSEAlgorithm>aws:kms:dsse</SSEAlgorithm>", ""), Code::NotImplemented),
            (&rule_xml(&key, ""), Code::InvalidArgument),
        ] {
            assert_eq!(parse(rules), Err(code), "{rules}");
        }
    }
}
