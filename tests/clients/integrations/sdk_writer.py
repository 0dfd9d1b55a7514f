"""Uploads with boto3's default retries, so that any release of it can be tested in a process of its own.

    python sdk_writer.py BUCKET THREADS COUNT BYTES

It ends after COUNT uploads, or when its input closes, and prints the outcomes as JSON.
"""

import collections
import itertools
import json
import os
import sys
import threading

import boto3
import botocore
from botocore.exceptions import BotoCoreError, ClientError


def main(bucket, threads, count, size):
    s3, numbers, stop, outcomes, retries = boto3.client("s3"), itertools.count(), threading.Event(), [], []

    def upload():
        while not stop.is_set() and (number := next(numbers)) < count:
            try:
                response = s3.put_object(Bucket=bucket, Key=str(number % threads), Body=os.urandom(size))
                outcomes.append("stored")
                retries.append(response["ResponseMetadata"]["RetryAttempts"])
            except (BotoCoreError, ClientError) as error:
                outcomes.append(str(error))

    def stop_at_end_of_input():
        while os.read(0, 1):
            pass
        stop.set()

    threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    workers = [threading.Thread(target=upload) for _ in range(threads)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    report = {"version": botocore.__version__, "outcomes": collections.Counter(outcomes), "retries": sum(retries)}
    print(json.dumps(report))


if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
