#!/usr/bin/env bash
# moto 5.2.7 (PyPI), an Amazon S3 emulator, with boto3 1.45.5.
#
# Expected: Three conditional writes fail with 412: a copy with If-None-Match: * onto an existing
# object, a copy whose source does not match x-amz-copy-source-if-match, and the completion of a
# multipart upload over an object that does not match If-Match. moto enforces the first and last
# condition for a plain PUT.
#
# Observed: All three return 200 and replace the object. A test of create-if-absent by copying
# passes or fails for the wrong reason.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check 'moto[s3]==5.2.7' boto3==1.45.5

cat > check.py <<'PY'
import sys

import boto3
from botocore.exceptions import ClientError
from moto import mock_aws

OTHER = '"00000000000000000000000000000000"'


def complete(s3, **condition):
    upload = {"Bucket": "bucket", "Key": "old"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = s3.upload_part(**upload, PartNumber=1, Body=b"new")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]}, **condition)


def put(s3, **condition):
    s3.put_object(Bucket="bucket", Key="old", Body=b"new", **condition)


def copy(s3, **condition):
    s3.copy_object(Bucket="bucket", Key="old", CopySource="bucket/new", **condition)


seen = []
with mock_aws():
    s3 = boto3.client("s3", region_name="us-east-1")
    s3.create_bucket(Bucket="bucket")
    s3.put_object(Bucket="bucket", Key="new", Body=b"new")
    for write, condition in [
        (put, {"IfNoneMatch": "*"}),
        (put, {"IfMatch": OTHER}),
        (copy, {"IfNoneMatch": "*"}),
        (copy, {"CopySourceIfMatch": OTHER}),
        (complete, {"IfMatch": OTHER}),
    ]:
        s3.put_object(Bucket="bucket", Key="old", Body=b"old")
        try:
            write(s3, **condition)
            status = 200
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        left = s3.get_object(Bucket="bucket", Key="old")["Body"].read().decode()
        seen.append((status, left))
        print(f"{write.__name__:8} {next(iter(condition)):17} {status}, the object is the {left} one")
sys.exit(0 if seen == [(412, "old")] * 2 + [(200, "new")] * 3 else "the behavior has changed")
PY
env/bin/python check.py
