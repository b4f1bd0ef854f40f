"""Tenants, keys and clients for the S3 tests."""

import re
import secrets
from contextlib import contextmanager
from urllib.parse import quote

import boto3
import pytest
import requests
from botocore import UNSIGNED
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

MIB = 1 << 20
REGION = "us-east-1"
# One session, because each loads the service model again.
SESSION = boto3.Session(aws_access_key_id="unused", aws_secret_access_key="unused", region_name=REGION)


def unique(prefix):
    return f"{prefix}-{secrets.token_hex(5)}"


def client(server, key=None, url=None, **config):
    """A boto3 client that never retries. Without a key, its requests are unsigned."""
    defaults = {
        "signature_version": "s3v4" if key else UNSIGNED,
        "retries": {"total_max_attempts": 1},
        "s3": {"addressing_style": "path"},
        "max_pool_connections": 32,
        "proxies": {},
    }
    credentials = {"aws_access_key_id": key.access_key_id, "aws_secret_access_key": key.token} if key else {}
    options = {"endpoint_url": url or server.s3_url, "verify": server.verify, **credentials}
    return SESSION.client("s3", config=Config(**defaults | config), **options)


@contextmanager
def fails(code, status=None):
    """Expects boto3 to raise this S3 error. The code of a failed HEAD is its status, as text."""
    with pytest.raises(ClientError) as caught:
        yield caught
    response = caught.value.response
    assert response["Error"]["Code"] == code, response["Error"]
    assert status in (None, response["ResponseMetadata"]["HTTPStatusCode"])


def error_code(response):
    """The S3 error code in a response of the requests library, if any."""
    match = re.search(r"<Error><Code>(\w+)</Code>", response.text)
    return match and match[1]


def native(server, token, method, path, expect=None, headers=None, **options):
    """Calls /api/nfs/PATH, and requires the status `expect` or else any success."""
    headers = {"Authorization": f"Bearer {token}", **(headers or {})}
    url = f"{server.native_url}/api/nfs/{path}"
    response = requests.request(method, url, headers=headers, verify=server.verify, timeout=60, **options)
    assert response.status_code == expect if expect else response.ok, (response.status_code, response.text)
    return response


class Key:
    """An access key, with clients for both APIs."""

    def __init__(self, server, made):
        self.server = server
        self.name, self.user = made["name"], made.get("user")
        self.access_key_id, self.token = made["access_key_id"], made["token"]
        self.s3 = client(server, self)

    def client(self, url=None, **config):
        return client(self.server, self, url, **config)

    def native(self, method, path, **options):
        return native(self.server, self.token, method, path, **options)

    def file(self, method, path, **options):
        """Calls the native API on a file or directory."""
        return self.native(method, f"files/{quote(path)}", **options)

    def sign(self, method, target, body=b"", headers=None):
        """Returns the headers of a request signed with version 4. `target` is an encoded path and query."""
        request = AWSRequest(method, self.server.s3_url + target, headers or {}, body)
        S3SigV4Auth(Credentials(self.access_key_id, self.token), "s3", REGION).add_auth(request)
        return dict(request.headers)

    def request(self, method, target, body=b"", headers=None):
        """Sends a signed request that boto3 cannot express."""
        headers = self.sign(method, target, body, headers)
        url = self.server.s3_url + target
        return requests.request(
            method, url, data=body, headers=headers, verify=self.server.verify, timeout=60
        )

    def get(self, bucket, key, **options):
        return self.s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read()

    def keys(self, bucket, **options):
        return [item["Key"] for item in self.s3.list_objects_v2(Bucket=bucket, **options).get("Contents", [])]


class Tenant(Key):
    """A new tenant, acting through one of its own keys. `name` is the tenant's name."""

    def __init__(self, server):
        self.server = server
        name = unique("tenant")
        self.id = self.admin("POST", "tenants", json={"name": name}).json()["tenant"]
        super().__init__(
            server,
            self.admin("POST", "keys", json={"tenant": name, "name": "main", "access": "write"}).json(),
        )
        self.name = name

    def admin(self, method, path, **options):
        """Calls the native API as the cluster's administrator."""
        return native(self.server, self.server.admin_token, method, path, **options)

    def new_key(self, **fields):
        """Creates a key, with fields such as access="read"."""
        fields = {"tenant": self.name, "name": unique("key"), "access": "write", **fields}
        return Key(self.server, self.admin("POST", "keys", json=fields).json())

    def new_user(self, role="member"):
        """Creates a user without grants, and returns a key of that user. Its `user` is the user's name."""
        name = unique("user")
        self.admin("POST", "users", json={"tenant": self.name, "name": name, "role": role})
        return self.new_key(user=name)

    def new_bucket(self, **options):
        name = unique("bucket")
        self.s3.create_bucket(Bucket=name, **options)
        return name
