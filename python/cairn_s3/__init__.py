"""Runs Cairn, an S3 server, for tests.

with cairn_s3.serve(buckets=["photos"]) as server:
    s3 = boto3.client("s3", **server.boto3_options)
"""

from ._server import BINARY, Boto3Options, CairnError, Server, serve

__all__ = ["BINARY", "Boto3Options", "CairnError", "Server", "serve"]
