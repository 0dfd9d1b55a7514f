//! Tests of the decoder on client-style bodies, with arbitrary splits and corruption.

use super::target::encode_chunked;

use proptest::prelude::*;

use super::*;

const TIMESTAMP: &str = "20130524T000000Z";

fn scope() -> CredentialScope {
    CredentialScope { date: "20130524".to_owned(), region: "us-east-1".to_owned(), service: "s3".to_owned() }
}

fn signature_chain() -> SignatureChain {
    SignatureChain::new(scope().derive_key("secret"), TIMESTAMP, &scope(), [b'0'; 64])
}

fn crc32_trailers() -> Vec<HeaderName> {
    vec![HeaderName::from_static("x-amz-checksum-crc32")]
}

fn unsigned_payload() -> ChunkedPayload {
    ChunkedPayload::new(None, Some(crc32_trailers()))
}

/// Decodes a body that arrives in these pieces, and returns the payload and the trailers.
fn decode<'a>(
    payload: ChunkedPayload,
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> Result<(Vec<u8>, HeaderMap), AuthError> {
    let mut decoder = AwsChunkedDecoder::new(payload);
    let mut bytes = Vec::new();
    for piece in pieces {
        let piece = Bytes::copy_from_slice(piece);
        let mut out = Vec::new();
        decoder.decode_into(piece.clone(), &mut out)?;
        assert!(decoder.line.len() < MAX_TRAILER_BYTES, "more than a line is kept");
        for part in out {
            assert!(!part.is_empty());
            assert!(piece.as_ptr_range().contains(&part.as_ptr()), "the bytes were copied");
            bytes.extend_from_slice(&part);
        }
    }
    Ok((bytes, decoder.finish_and_verify_trailers()?))
}

fn decode_unsigned(body: &str) -> Result<(Vec<u8>, HeaderMap), AuthError> {
    decode(unsigned_payload(), [body.as_bytes()])
}

#[test]
fn known_client_variations_are_accepted() {
    for body in [
        // botocore, the AWS CLI, the SDKs for Java, Go and C++
        "b\r\nhello world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==\r\n\r\n",
        // botocore also sends one extra line end
        "b\r\nhello world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==\r\n\r\n\r\n",
        "b\r\nhello world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==\r\n",
        "b\r\nhello world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==",
        "b\r\nhello world\r\n0\r\n\r\nx-amz-checksum-crc32: DUoRhQ==\r\n\r\n",
        "00B\r\nhello world\r\n000\r\nX-Amz-Checksum-Crc32:DUoRhQ== \r\n\r\n",
        "b\nhello world\r\n0\nx-amz-checksum-crc32:DUoRhQ==\n\n",
        "5;name=value\r\nhello\r\n6 ; chunk-signature=ignored\r\n world\r\n0;x\r\nx-amz-checksum-crc32:DUoRhQ==\r\n\r\n",
    ] {
        let (bytes, trailers) = decode_unsigned(body).unwrap();
        assert_eq!(bytes, b"hello world", "{body:?}");
        assert_eq!(trailers["x-amz-checksum-crc32"], "DUoRhQ==", "{body:?}");
    }
}

#[test]
fn an_empty_object_has_only_the_last_chunk() {
    let (bytes, trailers) = decode_unsigned("0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n").unwrap();
    assert!(bytes.is_empty());
    assert_eq!(trailers.len(), 1);
    let signed = encode_chunked(Some(signature_chain()), &[b""; 0], None);
    assert_eq!(decode(ChunkedPayload::new(Some(signature_chain()), None), [&*signed]).unwrap().0, b"");
}

#[test]
fn a_body_that_ends_early_is_truncated() {
    let body = "b\r\nhello world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==";
    let last_chunk = body.find("0\r\n").unwrap() + 3;
    for end in 0..last_chunk {
        assert_eq!(decode_unsigned(&body[..end]), Err(AuthError::Truncated), "{end}");
    }
    for end in last_chunk..body.find("DUoR").unwrap() - 1 {
        assert!(matches!(decode_unsigned(&body[..end]), Err(AuthError::MalformedTrailer(_))), "{end}");
    }
}

#[test]
fn malformed_frames_are_refused() {
    for body in [
        "\r\n",
        "g\r\n",
        "-1\r\n",
        "+1\r\nx\r\n0\r\n",
        "0x1\r\nx\r\n0\r\n",
        "10000000000000000\r\n",
        ";\r\n",
        "3\r\nhello\r\n0\r\n",
        "6\r\nhello\r\n0\r\n",
        "5\r\nhello0\r\n",
        "5\r\nhello\r\r\n0\r\n",
        "5\r\nhello\n0\r\n",
    ] {
        assert!(matches!(decode_unsigned(body), Err(AuthError::MalformedChunk(_))), "{body:?}");
    }
    let unsigned_chunk = decode(ChunkedPayload::new(Some(signature_chain()), None), [&b"1\r\nx\r\n0\r\n\r\n"[..]]);
    assert_eq!(unsigned_chunk, Err(AuthError::MalformedChunk("a chunk without a signature")));
}

#[test]
fn trailers_are_those_that_were_declared_and_no_others() {
    for trailers in [
        "",
        "\r\n",
        "x-amz-checksum-crc32\r\n",
        ":DUoRhQ==\r\n",
        "x-amz-checksum-sha1:x\r\n",
        "x-amz-checksum-crc32:a\r\nx-amz-checksum-sha1:x\r\n",
        "x-amz-checksum-crc32:a\r\nx-amz-checksum-crc32:a\r\n",
        "x-amz-checksum-crc32:a\0b\r\n",
        "x-amz-checksum-crc32:a\r\nx-amz-trailer-signature:0\r\n",
        "x amz:a\r\n",
    ] {
        let result = decode_unsigned(&format!("0\r\n{trailers}"));
        assert!(matches!(result, Err(AuthError::MalformedTrailer(_))), "{trailers:?} {result:?}");
    }
    let none_declared = decode(ChunkedPayload::new(None, None), [&b"0\r\nx-amz-checksum-crc32:a\r\n"[..]]);
    assert!(matches!(none_declared, Err(AuthError::MalformedTrailer(_))));
}

#[test]
fn signed_trailers_need_a_signature_and_end_with_it() {
    let payload = || ChunkedPayload::new(Some(signature_chain()), Some(crc32_trailers()));
    let body = String::from_utf8(encode_chunked(Some(signature_chain()), &[b""; 0], Some(&b"AAAAAA=="[..]))).unwrap();
    assert!(decode(payload(), [body.as_bytes()]).is_ok());
    let (before, signature) = body.split_once(TRAILER_SIGNATURE).unwrap();
    for (altered, error) in [
        (before.to_owned(), AuthError::MalformedTrailer("the signature is missing")),
        (body.replace("AAAAAA==", "AAAAAB=="), AuthError::BodySignatureDoesNotMatch),
        (format!("{before}{TRAILER_SIGNATURE}: \r\n"), AuthError::BodySignatureDoesNotMatch),
        (
            format!("{}x-amz-checksum-crc32:b\r\n", body.trim_end_matches("\r\n").to_owned() + "\r\n"),
            AuthError::MalformedTrailer("something follows the signature"),
        ),
        (
            format!("{}{TRAILER_SIGNATURE}{signature}", before.replace("x-amz-checksum-crc32:AAAAAA==\r\n", "")),
            AuthError::MalformedTrailer("a declared trailer is missing"),
        ),
    ] {
        assert_eq!(decode(payload(), [altered.as_bytes()]), Err(error), "{altered:?}");
    }
}

#[test]
fn the_memory_of_a_line_is_bounded() {
    for (body, limit) in [
        (vec![b'1'; 100_000], MAX_LINE_BYTES),
        ([b"1;".to_vec(), vec![b'x'; 100_000]].concat(), MAX_LINE_BYTES),
        ([b"0\r\n".to_vec(), vec![b'x'; 100_000]].concat(), MAX_TRAILER_BYTES + 3),
        ([b"0\r\n".to_vec(), b"\r\n".repeat(50_000)].concat(), MAX_TRAILER_BYTES + 3),
        ([b"0\r\n".to_vec(), b"\n".repeat(50_000)].concat(), MAX_TRAILER_BYTES + 3),
    ] {
        for size in [1, 7, 100_000] {
            let mut decoder = AwsChunkedDecoder::new(unsigned_payload());
            let mut consumed = 0;
            let failed = body.chunks(size).any(|piece| {
                consumed += piece.len();
                assert!(decoder.line.len() <= limit);
                decoder.decode_into(Bytes::copy_from_slice(piece), &mut Vec::new()).is_err()
            });
            assert!(failed && (consumed <= limit + size), "{consumed} {limit}");
        }
    }
}

#[test]
fn after_an_error_nothing_is_accepted_any_more() {
    let mut decoder = AwsChunkedDecoder::new(unsigned_payload());
    let mut out = Vec::new();
    assert!(decoder.decode_into(Bytes::from_static(b"no size\r\n"), &mut out).is_err());
    let good = Bytes::from_static(b"1\r\nx\r\n0\r\nx-amz-checksum-crc32:a\r\n");
    assert!(decoder.decode_into(good, &mut out).is_err());
    assert!(out.is_empty());
    assert_eq!(decoder.finish_and_verify_trailers(), Err(AuthError::Truncated));
}

#[test]
fn chunks_cannot_be_reordered_dropped_or_repeated() {
    let chunks = [b"one".to_vec(), b"two".to_vec()];
    let body = encode_chunked(Some(signature_chain()), &chunks, None);
    // Each chunk's line has one digit and a signature of 64; each chunk three bytes.
    let length = 1 + ";chunk-signature=".len() + 64 + 2 + 3 + 2;
    let (one, rest) = body.split_at(length);
    let (two, last) = rest.split_at(length);
    let payload = || ChunkedPayload::new(Some(signature_chain()), None);
    assert!(decode(payload(), [one, two, last]).is_ok());
    for pieces in [vec![two, one, last], vec![one, last], vec![two, last], vec![one, one, two, last], vec![last]] {
        assert_eq!(decode(payload(), pieces), Err(AuthError::BodySignatureDoesNotMatch));
    }
}

/// Cuts a body at these places, taken modulo its length.
fn split_at_offsets<'a>(body: &'a [u8], offsets: &[usize]) -> Vec<&'a [u8]> {
    let mut offsets: Vec<usize> = offsets.iter().map(|offset| offset % (body.len() + 1)).collect();
    offsets.sort_unstable();
    offsets.push(body.len());
    let mut from = 0;
    offsets.into_iter().map(|to| &body[std::mem::replace(&mut from, to)..to]).collect()
}

fn chunks() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 1..300), 0..6)
}

proptest! {
    #[test]
    fn any_split_of_the_body_gives_the_same_bytes(
        chunks in chunks(),
        offsets in prop::collection::vec(any::<usize>(), 0..20),
        signed: bool,
        with_trailer: bool,
    ) {
        let chain = signed.then(signature_chain);
        let trailers = (with_trailer || !signed).then(crc32_trailers);
        let body = encode_chunked(chain.clone(), &chunks, trailers.as_ref().map(|_| &b"AAAAAA=="[..]));
        let payload = ChunkedPayload::new(chain, trailers.clone());
        let (bytes, decoded_trailers) = decode(payload.clone(), split_at_offsets(&body, &offsets)).unwrap();
        prop_assert_eq!(&bytes, &chunks.concat());
        prop_assert_eq!(decoded_trailers.len(), trailers.map_or(0, |names| names.len()));
        let (one_by_one, _) = decode(payload, body.chunks(1)).unwrap();
        prop_assert_eq!(one_by_one, bytes);
    }

    #[test]
    fn any_flipped_bit_of_a_signed_body_is_rejected_or_decodes_the_same(
        chunks in chunks(),
        with_trailer: bool,
        offset: prop::sample::Index,
        bit in 0..8u8,
    ) {
        let trailers = with_trailer.then(crc32_trailers);
        let mut body = encode_chunked(Some(signature_chain()), &chunks, trailers.as_ref().map(|_| &b"AAAAAA=="[..]));
        let payload = ChunkedPayload::new(Some(signature_chain()), trailers);
        let offset = offset.index(body.len());
        let original = body[offset];
        body[offset] ^= 1u8 << bit;
        if let Ok((bytes, decoded_trailers)) = decode(payload, [&*body]) {
            // Only harmless flips pass: the case of a hex digit or of a trailer name, or white space at a line's end.
            prop_assert!(original.eq_ignore_ascii_case(&body[offset]) || original.is_ascii_whitespace(), "{:?}", original);
            prop_assert_eq!(bytes, chunks.concat());
            prop_assert!(decoded_trailers.values().all(|value| value == "AAAAAA=="));
        }
    }

    #[test]
    fn random_bytes_never_panic(
        body in prop::collection::vec(
            prop_oneof![any::<u8>(), Just(b'\r'), Just(b'\n'), Just(b'0'), Just(b'1'), Just(b';'), Just(b':')],
            0..400,
        ),
        signed: bool,
        size in 1..50usize,
    ) {
        let payload = ChunkedPayload::new(signed.then(signature_chain), Some(crc32_trailers()));
        let _ = decode(payload, body.chunks(size));
    }

    #[test]
    fn random_ends_of_a_good_body_never_panic(chunks in chunks(), garbage: Vec<u8>, offset: prop::sample::Index) {
        let mut body = encode_chunked(None, &chunks, Some(&b"AAAAAA=="[..]));
        let offset = offset.index(body.len());
        body.truncate(offset);
        body.extend(garbage);
        let _ = decode(unsigned_payload(), [&*body]);
    }
}
