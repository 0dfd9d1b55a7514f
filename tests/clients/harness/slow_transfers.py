"""Uploads and downloads that make slow, steady progress for as long as a `with` block lasts."""

import concurrent.futures
import contextlib
import http.client
import io
import threading
import urllib.parse

STEP_SECONDS = 0.1


@contextlib.contextmanager
def repeating(step):
    ended = threading.Event()

    def repeat():
        while not ended.wait(STEP_SECONDS):
            step()

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        repeated = thread.submit(repeat)
        try:
            yield
        finally:
            ended.set()
        repeated.result()


def begin_upload(s3, bucket, key, length):
    """A connection that has sent the head of a PUT."""
    url = urllib.parse.urlsplit(s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": key}))
    connection = http.client.HTTPConnection(url.netloc, timeout=120)
    connection.request("PUT", f"{url.path}?{url.query}", headers={"Content-Length": str(length)})
    return contextlib.closing(connection)


@contextlib.contextmanager
def slow_upload(s3, bucket, key, content):
    """Sends half of the content at once, and then 10 KiB a second. The upload must succeed after the block."""
    source = io.BytesIO(content)
    with begin_upload(s3, bucket, key, len(content)) as connection:
        connection.send(source.read(len(content) // 2))
        with repeating(lambda: connection.send(source.read(1 << 10))):
            yield
        assert source.tell() < len(content), "the upload ended too early"
        connection.send(source.read())
        response = connection.getresponse()
        assert response.status == 200, response.read()


@contextlib.contextmanager
def slow_download(s3, bucket, key, content):
    """Reads 80 KiB a second, and the rest after the block. The content should be far longer than the socket buffers."""
    pieces = []
    with contextlib.closing(s3.get_object(Bucket=bucket, Key=key)["Body"]) as body:
        with repeating(lambda: pieces.append(body.read(8 << 10))):
            yield
        is_intact = b"".join(pieces) + body.read() == content
        assert is_intact
