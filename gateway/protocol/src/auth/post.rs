//! Verifies the signature of an HTML form upload. The signature covers the policy document, and is sent in form fields.
//!
//! Source: API Reference, "Authenticating Requests in Browser-Based Uploads Using POST (AWS Signature Version 4)"; for
//! version 2 "Browser-Based Uploads Using POST".

use subtle::ConstantTimeEq;

use super::credential::{check_scope_date, parse_credential};
use super::date::SigningTime;
use super::error::{AuthError, SignatureLocation, SignatureMismatch};
use super::signature::{self, ALGORITHM, CredentialScope};
use super::{SignatureRules, version2};

/// The reason why a form's signature cannot be verified.
#[derive(Debug)]
pub enum FormSignatureError {
    /// The name of a missing required field.
    Missing(&'static str),
    Wrong(AuthError),
}

impl From<AuthError> for FormSignatureError {
    fn from(error: AuthError) -> Self {
        Self::Wrong(error)
    }
}

/// A form's signature, not yet verified.
pub struct SignedForm {
    pub access_key: String,
    signature: String,
    /// The signing time and credential scope. Version 4 only.
    scope: Option<(SigningTime, CredentialScope)>,
}

impl SignedForm {
    /// Parses the signature from a form. `field` returns a form field's value, given its lowercase name. Returns
    /// `Ok(None)` for an unsigned form.
    ///
    /// # Errors
    /// Any problem that can be detected without the secret.
    pub fn parse<'a>(
        field: impl Fn(&str) -> Option<&'a str>,
        rules: &SignatureRules,
    ) -> Result<Option<Self>, FormSignatureError> {
        let version4_fields = ["x-amz-signature", "x-amz-algorithm", "x-amz-credential", "x-amz-date"];
        let required_field = |name: &'static str| field(name).ok_or(FormSignatureError::Missing(name));
        if version4_fields.into_iter().any(|name| field(name).is_some()) {
            let malformed = |problem: &str| AuthError::malformed(SignatureLocation::Query, problem);
            if required_field("x-amz-algorithm")? != ALGORITHM {
                return Err(malformed("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\".").into());
            }
            let (access_key, scope) =
                parse_credential(required_field("x-amz-credential")?, SignatureLocation::Query, rules)?;
            let signing_time = SigningTime::from_iso_basic(required_field("x-amz-date")?)
                .ok_or_else(|| malformed("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"."))?;
            check_scope_date(&scope, signing_time, SignatureLocation::Query)?;
            let signature = required_field("x-amz-signature")?.to_owned();
            return Ok(Some(Self { access_key, signature, scope: Some((signing_time, scope)) }));
        }
        if field("awsaccesskeyid").or(field("signature")).is_none() {
            return Ok(None);
        }
        if !rules.version2 {
            return Err(AuthError::UnsupportedMechanism.into());
        }
        let access_key = required_field("awsaccesskeyid")?.to_owned();
        Ok(Some(Self { access_key, signature: required_field("signature")?.to_owned(), scope: None }))
    }

    /// The signing time, in Unix milliseconds. `None` for Signature Version 2, which has none.
    pub fn signed_ms(&self) -> Option<u64> {
        self.scope.as_ref().map(|(signing_time, _)| signing_time.unix_ms())
    }

    /// Verifies the signature of `policy`, which must be exactly as sent in the form.
    ///
    /// # Errors
    /// `SignatureDoesNotMatch`.
    pub fn verify(&self, policy: &str, secret: &str) -> Result<(), AuthError> {
        let is_valid = match &self.scope {
            Some((_, scope)) => {
                let expected = signature::sign_string(&scope.derive_key(secret), policy.as_bytes());
                expected.ct_eq(self.signature.as_bytes()).into()
            }
            None => version2::is_valid_signature(&self.signature, &[policy.as_bytes().to_vec()], secret),
        };
        let mismatch = || SignatureMismatch {
            access_key: self.access_key.clone(),
            signature_provided: self.signature.clone(),
            string_to_sign: policy.to_owned(),
            canonical_request: None,
        };
        if is_valid { Ok(()) } else { Err(AuthError::SignatureDoesNotMatch(Box::new(mismatch()))) }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The example of the API Reference, "Example: Browser-Based Upload using HTTP POST (Using AWS Signature Version
    /// 4)".
    const POLICY: &str = "eyAiZXhwaXJhdGlvbiI6ICIyMDE1LTEyLTMwVDEyOjAwOjAwLjAwMFoiLA0KICAiY29uZGl0aW9ucyI6IFsNCiAgICB7ImJ1Y2tldCI6ICJzaWd2NGV4YW1wbGVidWNrZXQifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRrZXkiLCAidXNlci91c2VyMS8iXSwNCiAgICB7ImFjbCI6ICJwdWJsaWMtcmVhZCJ9LA0KICAgIHsic3VjY2Vzc19hY3Rpb25fcmVkaXJlY3QiOiAiaHR0cDovL3NpZ3Y0ZXhhbXBsZWJ1Y2tldC5zMy5hbWF6b25hd3MuY29tL3N1Y2Nlc3NmdWxfdXBsb2FkLmh0bWwifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRDb250ZW50LVR5cGUiLCAiaW1hZ2UvIl0sDQogICAgeyJ4LWFtei1tZXRhLXV1aWQiOiAiMTQzNjUxMjM2NTEyNzQifSwNCiAgICB7IngtYW16LXNlcnZlci1zaWRlLWVuY3J5cHRpb24iOiAiQUVTMjU2In0sDQogICAgWyJzdGFydHMtd2l0aCIsICIkeC1hbXotbWV0YS10YWciLCAiIl0sDQoNCiAgICB7IngtYW16LWNyZWRlbnRpYWwiOiAiQUtJQUlPU0ZPRE5ON0VYQU1QTEUvMjAxNTEyMjkvdXMtZWFzdC0xL3MzL2F3czRfcmVxdWVzdCJ9LA0KICAgIHsieC1hbXotYWxnb3JpdGhtIjogIkFXUzQtSE1BQy1TSEEyNTYifSwNCiAgICB7IngtYW16LWRhdGUiOiAiMjAxNTEyMjlUMDAwMDAwWiIgfQ0KICBdDQp9";
    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    const FIELDS: [(&str, &str); 4] = [
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/s3/aws4_request"),
        ("x-amz-date", "20151229T000000Z"),
        ("x-amz-signature", "8afdbf4008c03f22c2cd3cdb72e4afbb1f6a588f3255ac628749a66d7f09699e"),
    ];

    fn parse(fields: &[(&str, &str)]) -> Result<Option<SignedForm>, FormSignatureError> {
        let rules = SignatureRules { version2: true, ..SignatureRules::for_s3("us-east-1") };
        SignedForm::parse(
            |name| fields.iter().find(|(field_name, _)| *field_name == name).map(|(_, value)| *value),
            &rules,
        )
    }

    #[test]
    fn the_documented_form_is_authentic() {
        let form = parse(&FIELDS).unwrap().unwrap();
        assert_eq!((form.access_key.as_str(), form.signed_ms()), ("AKIAIOSFODNN7EXAMPLE", Some(1_451_347_200_000)));
        assert!(form.verify(POLICY, SECRET).is_ok());
        assert!(form.verify(POLICY, "other").is_err() && form.verify(&POLICY[4..], SECRET).is_err());
    }

    #[test]
    fn an_incomplete_signature_is_rejected() {
        assert!(parse(&[("key", "k")]).unwrap().is_none());
        for at in 0..FIELDS.len() {
            let mut fields = FIELDS.to_vec();
            let (name, _) = fields.remove(at);
            assert!(matches!(parse(&fields), Err(FormSignatureError::Missing(missing)) if missing == name), "{name}");
        }
        assert!(matches!(parse(&[("awsaccesskeyid", "k")]), Err(FormSignatureError::Missing("signature"))));
        assert!(matches!(parse(&[("signature", "s")]), Err(FormSignatureError::Missing("awsaccesskeyid"))));
    }

    #[test]
    fn a_signature_is_for_one_day_and_one_region() {
        for (at, value) in [
            (0, "AWS4-ECDSA-P256-SHA256"),
            (1, "AKIAIOSFODNN7EXAMPLE/20151229/eu-west-1/s3/aws4_request"),
            (1, "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/iam/aws4_request"),
            (2, "20151230T000000Z"),
            (2, "2015-12-29"),
        ] {
            let mut fields = FIELDS;
            fields[at].1 = value;
            assert!(matches!(parse(&fields), Err(FormSignatureError::Wrong(_))), "{value}");
        }
    }

    #[test]
    fn version_2_signs_the_policy_alone() {
        // openssl dgst -sha1 -hmac secret -binary | base64, of `policy`.
        let form = parse(&[("awsaccesskeyid", "k"), ("signature", "DQYKsMXInaBeQ2OuQ0nMglptC1c=")]).unwrap().unwrap();
        assert!(form.verify("policy", "secret").is_ok() && form.verify("policy", "other").is_err());
        assert_eq!(form.signed_ms(), None);
    }
}
