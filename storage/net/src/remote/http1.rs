//! One HTTP/1.1 exchange on a dedicated connection. Unlike hyper, which reads into allocations of its own, it receives a
//! long body into pooled buffers. It speaks only to nodes, whose responses always state their length.

use bytes::Bytes;
use cairn_storage_base::buffer::{BUFFER_LEN, PooledBuffer};
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use http::{Request, Response, header};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::connection::TransportError;
use crate::wire::protocol::MAX_HEADERS_LEN;
use crate::wire::tls::MEMBER_DNS_NAME;

const MAX_RESPONSE_HEADERS: usize = 32;

/// Sends a request and reads the whole response, whose body may have up to `max_len` bytes. After an error, the stream
/// is unusable.
pub(super) async fn exchange(
    stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
    request: Request<Vec<Bytes>>,
    max_len: usize,
) -> Result<Response<Vec<Bytes>>, TransportError> {
    stream.write_all(&encode_request_head(&request)).await?;
    for buffer in request.into_body() {
        stream.write_all(&buffer).await?;
    }
    stream.flush().await?;
    let head = read_response_head(stream).await?;
    let len = head.headers().get(header::CONTENT_LENGTH).ok_or("the response has no length")?.to_str()?.parse()?;
    if len > max_len {
        return Err(format!("the response is too long (limit {max_len} bytes)").into());
    }
    let body = read_body(stream, len).await?;
    Ok(head.map(|()| body))
}

fn encode_request_head(request: &Request<Vec<Bytes>>) -> Vec<u8> {
    let len: usize = request.body().iter().map(Bytes::len).sum();
    let request_line = format!("{} {} HTTP/1.1", request.method(), request.uri());
    let mut head = format!("{request_line}\r\nhost: {MEMBER_DNS_NAME}\r\ncontent-length: {len}\r\n").into_bytes();
    for (name, value) in request.headers() {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            head.extend_from_slice(part);
        }
    }
    head.extend_from_slice(b"\r\n");
    head
}

async fn read_response_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Response<()>, TransportError> {
    let mut limited = stream.take(MAX_HEADERS_LEN.into());
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if limited.read_until(b'\n', &mut head).await? == 0 {
            return Err("the response head is truncated or too long".into());
        }
    }
    let mut headers = [httparse::EMPTY_HEADER; MAX_RESPONSE_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    if parsed.parse(&head)? != httparse::Status::Complete(head.len()) {
        return Err("the response head is malformed".into());
    }
    let response = Response::builder().status(parsed.code.unwrap_or_default());
    Ok(parsed.headers.iter().fold(response, |response, header| response.header(header.name, header.value)).body(())?)
}

async fn read_body(stream: &mut (impl AsyncBufRead + Unpin), len: usize) -> Result<Vec<Bytes>, TransportError> {
    let mut buffers = Vec::new();
    for start in (0..len).step_by(BUFFER_LEN) {
        let part_len = (len - start).min(BUFFER_LEN);
        if part_len <= CHECKSUM_BLOCK_LEN {
            let mut short = vec![0; part_len];
            stream.read_exact(&mut short).await?;
            buffers.push(short.into());
        } else {
            let mut buffer = PooledBuffer::from_pool();
            stream.read_exact(&mut buffer.as_mut()[..part_len]).await?;
            buffers.push(buffer.freeze().slice(..part_len));
        }
    }
    Ok(buffers)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;
    use tokio::io::BufReader;

    use super::*;

    fn receive(response: &[u8], max_len: usize) -> Result<Response<Vec<Bytes>>, TransportError> {
        let mut stream = tokio::io::join(BufReader::with_capacity(7, response), Vec::new());
        exchange(&mut stream, Request::new(Vec::new()), max_len).now_or_never().unwrap()
    }

    #[test]
    fn a_long_body_arrives_in_full_buffers() {
        let body = cairn_storage_testing::fixtures::pseudorandom_bytes(2 * BUFFER_LEN + 5, 0);
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        let buffers = receive(&[head.as_bytes(), &body].concat(), body.len()).unwrap().into_body();
        assert_eq!(buffers.iter().map(Bytes::len).collect::<Vec<_>>(), [BUFFER_LEN, BUFFER_LEN, 5]);
        assert!(buffers.concat() == body);
    }

    #[test]
    fn a_response_that_is_truncated_unbounded_or_too_long_is_an_error() {
        let intact = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc";
        assert_eq!(receive(intact, 3).unwrap().into_body(), [&b"abc"[..]]);
        assert!((0..intact.len()).all(|len| receive(&intact[..len], 3).is_err()));
        assert!(receive(intact, 2).is_err());
        assert!(receive(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", 3).is_err());
        let padding = "a".repeat(MAX_HEADERS_LEN as usize);
        assert!(
            receive(format!("HTTP/1.1 200 OK\r\ncontent-length: 0\r\nx: {padding}\r\n\r\n").as_bytes(), 3).is_err()
        );
    }

    proptest! {
        #[test]
        fn a_damaged_response_causes_no_panic_and_no_body_beyond_the_limit(at in 0..43usize, byte: u8) {
            let mut response = *b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabcde";
            response[at] = byte;
            prop_assert!(receive(&response, 3).map_or(true, |response| response.into_body().concat().len() <= 3));
        }
    }
}
