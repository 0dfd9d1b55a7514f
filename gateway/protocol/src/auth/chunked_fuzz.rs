//! Fuzz target for `aws-chunked` bodies of every kind, with arbitrary splits and edits.

use cairn_storage_testing::inputs::apply_edit_script;

use super::*;
use crate::auth::fuzz_head;

pub const WORDS: &[&str] = &[
    "\r\n",
    "\n",
    ";",
    ":",
    "0",
    "1",
    "a",
    "10",
    "400",
    "ffffffffffffffff",
    "chunk-signature=",
    "0\r\n\r\n",
    "\0",
    "x-amz-checksum-crc32:",
    "x-amz-checksum-crc32:AAAAAA==\r\n",
    "x-amz-trailer-signature:",
];

/// Whether each kind of body is signed, and whether it has trailers.
const BODY_KINDS: [(bool, bool); 4] = [(false, true), (true, false), (true, true), (false, false)];

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (kind, (signed, has_trailers)) in (0u8..).zip(BODY_KINDS) {
        for mode in 0..3 {
            let plan = [kind, mode, 3, 9, 40, 0, 1, b'a', b'b', b'c'];
            let mut seed = plan.to_vec();
            if mode == 0 {
                let chain = signed.then(signature_chain);
                let trailer = has_trailers.then_some(&b"AAAAAA=="[..]);
                seed = [&seed[..3], &encode_chunked(chain, &["abc", "de"], trailer)].concat();
            }
            seeds.push(seed);
        }
    }
    seeds
}

fn signature_chain() -> SignatureChain {
    let scope =
        CredentialScope { date: "20130524".to_owned(), region: "us-east-1".to_owned(), service: "s3".to_owned() };
    SignatureChain::new(scope.derive_key("secret"), "20130524T000000Z", &scope, [b'0'; 64])
}

fn payload_of_kind(kind: u8) -> ChunkedPayload {
    let (signed, trailers) = BODY_KINDS[usize::from(kind % 4)];
    let trailers = trailers.then(|| vec![HeaderName::from_static("x-amz-checksum-crc32")]);
    ChunkedPayload::new(signed.then(signature_chain), trailers)
}

/// Encodes a body as an S3 client does: the chunks, the final empty chunk, and the trailer.
pub(super) fn encode_chunked(
    mut chain: Option<SignatureChain>,
    chunks: &[impl AsRef<[u8]>],
    trailer: Option<&[u8]>,
) -> Vec<u8> {
    let mut body = Vec::new();
    for chunk in chunks.iter().map(AsRef::as_ref).chain([&[][..]]) {
        body.extend(format!("{:x}", chunk.len()).into_bytes());
        if let Some(chain) = &mut chain {
            body.extend_from_slice(b";chunk-signature=");
            let mut hash = PayloadHasher::default();
            hash.update(chunk);
            body.extend_from_slice(&chain.sign_next_chunk(hash));
        }
        body.extend_from_slice(b"\r\n");
        if !chunk.is_empty() {
            body.extend_from_slice(&[chunk, b"\r\n"].concat());
        }
    }
    if let Some(value) = trailer {
        body.extend_from_slice(&[b"x-amz-checksum-crc32:", value, b"\r\n"].concat());
        if let Some(chain) = &mut chain {
            let canonical = [b"x-amz-checksum-crc32:", value, b"\n"].concat();
            body.extend_from_slice(
                &[b"x-amz-trailer-signature:", &chain.sign_trailers(&canonical)[..], b"\r\n"].concat(),
            );
        }
    }
    body.extend_from_slice(b"\r\n");
    body
}

type DecodeOutcome = (Vec<u8>, Result<HeaderMap, AuthError>);

/// Decodes a body that arrives in pieces whose lengths cycle through `cuts`.
fn decode_chunked(kind: u8, body: &[u8], cuts: &[u8]) -> DecodeOutcome {
    let mut decoder = AwsChunkedDecoder::new(payload_of_kind(kind));
    let mut out = Vec::new();
    let mut rest = body;
    let mut cut_index = 0;
    let mut result = Ok(());
    while !rest.is_empty() && result.is_ok() {
        let len = cuts.get(cut_index).map_or(rest.len(), |len| usize::from(*len).clamp(1, rest.len()));
        cut_index = (cut_index + 1) % cuts.len().max(1);
        let (piece, tail) = rest.split_at(len);
        rest = tail;
        result = decoder.decode_into(Bytes::copy_from_slice(piece), &mut out);
        assert!(decoder.line.len() <= MAX_TRAILER_BYTES, "the line buffer exceeds its limit");
        assert!(decoder.trailers.len() <= 1);
        if result.is_err() {
            assert!(
                decoder.decode_into(Bytes::from_static(b"0\r\n"), &mut Vec::new()).is_err(),
                "errors are permanent"
            );
        }
    }
    let out = out.concat();
    assert!(out.len() <= body.len());
    (out, result.and_then(|()| decoder.finish_and_verify_trailers()))
}

/// Fuzzes the decoder. The first bytes of `data` select the kind of body, how it is built and how it is split. The
/// decoded output must not depend on the split, and a signed body must decode only to the chunks and trailers that were
/// signed.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn aws_chunked(data: &[u8]) -> bool {
    let [kind, mode, cut, rest @ ..] = data else { return false };
    let kind = kind % 4;
    let cuts = [*cut, cut >> 4, 1];
    if mode % 3 == 0 {
        // Arbitrary input. Without the key, it cannot be a validly signed body.
        let whole = decode_chunked(kind, rest, &[]);
        assert_eq!(whole, decode_chunked(kind, rest, &cuts));
        assert_eq!(whole, decode_chunked(kind, rest, &[1]));
        if let (bytes, Ok(trailers)) = &whole {
            if payload_of_kind(kind).is_signed() {
                assert_eq!(bytes, b"abcde", "only the seeds' chunks are signed");
                return true;
            }
            let trailer = trailers.get("x-amz-checksum-crc32").map(HeaderValue::as_bytes);
            assert_eq!(trailer.is_some(), kind == 0);
            let pieces: Vec<&[u8]> = bytes.chunks(100).collect();
            assert_eq!(decode_chunked(kind, &encode_chunked(None, &pieces, trailer), &cuts), whole);
        }
        return whole.1.is_ok();
    }
    // A well-formed body with chunks of these lengths, which is then edited in transit.
    let (signed, has_trailers) = BODY_KINDS[usize::from(kind)];
    let (plan, script) = fuzz_head::split_at_nul(rest);
    let bytes: Vec<u8> = plan.iter().flat_map(|len| (0..*len).map(move |place| place ^ len)).collect();
    let mut chunks = Vec::new();
    let mut remaining = &bytes[..];
    for len in plan {
        let (chunk, tail) = remaining.split_at(usize::from(*len));
        chunks.push(chunk);
        remaining = tail;
    }
    let value = hex::encode(&plan[..plan.len().min(4)]);
    let trailer = has_trailers.then_some(value.as_bytes());
    let mut body = encode_chunked(signed.then(signature_chain), &chunks, trailer);
    let (out, trailers) = decode_chunked(kind, &body, &cuts);
    let trailers = trailers.expect("a well-formed body is accepted");
    assert_eq!((&out, trailers.get("x-amz-checksum-crc32").map(HeaderValue::as_bytes)), (&bytes, trailer));
    apply_edit_script(&mut body, script);
    let edited = decode_chunked(kind, &body, &cuts);
    assert_eq!(edited, decode_chunked(kind, &body, &[]));
    if signed && edited.1.is_ok() {
        assert_eq!(edited, (bytes, Ok(trailers)), "other bytes than those that were signed");
    }
    true
}
