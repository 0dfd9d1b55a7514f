use futures::TryStreamExt;

use super::*;

const FORM: &str = "preamble\r\n--xx\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\na\r\n--x\r\n--xx  \r\n\
                    content-disposition: form-data; name=acl\r\nContent-Type: text/plain\r\n\r\n\r\n--xx\r\n\
                    Content-Disposition: form-data; name=\"file\"; filename=\"C:\\a\\\"b%22.txt\"\r\n\r\n";

fn headers(content_type: &str) -> HeaderMap {
    HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_str(content_type).unwrap())])
}

/// Parses a body that arrives in pieces of `piece` bytes.
async fn parse_form(body: &[u8], piece: usize) -> Result<(FormFileStart, Vec<u8>), Code> {
    let delimiter = parse_delimiter(&headers("multipart/form-data; charset=utf-8; boundary=\"xx\"")).unwrap();
    let mut parser = FormParser::new(delimiter.clone());
    let mut pieces = body.chunks(piece);
    let file_start = loop {
        let piece = pieces.next().ok_or(Code::IncompleteBody)?;
        if let Some(file_start) = parser.feed_until_file(piece).map_err(|error| error.code)? {
            break file_start;
        }
    };
    let rest: Vec<_> = pieces.map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece))).collect();
    let file = FormFileReader::new(&delimiter, file_start.rest.clone(), Body::from_stream(futures::stream::iter(rest)));
    let pieces: Vec<Bytes> = file.into_stream(0..=1_000).try_collect().await.map_err(|error| error.code)?;
    Ok((file_start, pieces.concat()))
}

#[tokio::test]
async fn a_form_parses_however_it_is_split() {
    for content in ["", "bar", "\r\n--x", "\r\n\r\n--x\r\n--\r\n", "a\r\n-"] {
        for end in ["\r\n--xx--\r\n", "\r\n--xx--", "\r\n--xx\r\nContent-Disposition: form-data; name=after\r\n\r\n"] {
            let body = format!("{FORM}{content}{end}");
            for piece in [1, 2, 3, 7, body.len()] {
                let (file_start, file) = parse_form(body.as_bytes(), piece).await.unwrap();
                let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
                assert_eq!(file_start.fields, [pair("key", "a\r\n--x"), pair("acl", "")]);
                assert_eq!(file_start.file_name, "C:\\a\"b\".txt");
                assert_eq!(file, content.as_bytes(), "{content:?} {piece}");
            }
        }
    }
}

#[tokio::test]
async fn a_truncated_or_oversized_file_is_rejected() {
    for piece in [1, 1_000] {
        for end in ["", "\r\n--x", "\r\n--"] {
            let read = parse_form(format!("{FORM}bar{end}").as_bytes(), piece).await;
            assert_eq!(read.map(drop), Err(Code::IncompleteBody), "{end:?}");
        }
    }
    let long = format!("{FORM}{}\r\n--xx--", "x".repeat(1_001));
    assert_eq!(parse_form(long.as_bytes(), 100).await.map(drop), Err(Code::EntityTooLarge));
}

#[tokio::test]
async fn a_malformed_form_or_one_without_a_file_is_rejected() {
    let field = |value: &str| format!("--xx\r\nContent-Disposition: form-data; name=a\r\n\r\n{value}\r\n");
    for (body, code) in [
        (format!("{}--xx--", field("1")), Code::InvalidArgument),
        ("--xx\r\nContent-Type: text/plain\r\n\r\n".to_owned(), Code::MalformedPOSTRequest),
        ("--xx\r\nContent-Disposition: attachment; name=file\r\n\r\n".to_owned(), Code::MalformedPOSTRequest),
        ("--xxx\r\nContent-Disposition: form-data; name=file\r\n\r\n".to_owned(), Code::MalformedPOSTRequest),
        (field(&"x".repeat(MAX_FIELDS_LEN)), Code::MaxPostPreDataLengthExceeded),
        (field("").repeat(1_000), Code::MaxPostPreDataLengthExceeded),
        ("x".repeat(MAX_FIELDS_LEN), Code::MaxPostPreDataLengthExceeded),
    ] {
        for piece in [1, 1_000, 100_000] {
            assert_eq!(parse_form(body.as_bytes(), piece).await.map(drop), Err(code), "{:?}", body.get(..80));
        }
    }
}

#[test]
fn the_boundary_comes_from_the_content_type() {
    let parse_boundary = |content_type: &str| parse_delimiter(&headers(content_type)).map_err(|error| error.code);
    assert_eq!(parse_boundary("multipart/form-data; boundary=----a'b"), Ok(b"\r\n------a'b".to_vec()));
    assert_eq!(parse_boundary("Multipart/Form-Data;x=\"a;b=c\" ; Boundary=\"a b\""), Ok(b"\r\n--a b".to_vec()));
    for bad in ["multipart/form-data", "multipart/form-data; boundary=", "multipart/form-data; boundary=\"a"] {
        assert_eq!(parse_boundary(bad), Err(Code::MalformedPOSTRequest), "{bad}");
    }
    assert_eq!(
        parse_boundary(&format!("multipart/form-data; boundary={}", "x".repeat(71))),
        Err(Code::MalformedPOSTRequest)
    );
    assert!(is_form(&headers("MULTIPART/form-data; boundary=x")) && !is_form(&headers("text/plain")));
}
