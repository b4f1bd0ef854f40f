"""CORS for buckets of one name in several tenants."""

import pytest
import requests

from harness import Tenant, error_code, fails

FIRST, SECOND = "https://first.example", "https://second.example"


def allow(s3, bucket, origin):
    rule = {"AllowedOrigins": [origin], "AllowedMethods": ["GET", "PUT", "POST"], "AllowedHeaders": ["*"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})


def allowed_origin(response):
    return response.headers.get("access-control-allow-origin")


def preflight(server, url, origin, method="PUT", names=None, site=None):
    headers = {"Origin": origin, "Access-Control-Request-Method": method, "Sec-Fetch-Site": site}
    headers["Access-Control-Request-Headers"] = names
    return requests.options(url, headers=headers, verify=server.verify, timeout=60)


@pytest.fixture
def second(server, s3, bucket):
    """A tenant that sets its rules after another has set some for the same name."""
    allow(s3, bucket, FIRST)
    second = Tenant(server)
    second.s3.create_bucket(Bucket=bucket)
    allow(second.s3, bucket, SECOND)
    return second


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_presigned_url_gets_the_rules_of_its_tenant(server, tenant, second, bucket, version):
    for key, own, foreign in [(tenant, FIRST, SECOND), (second, SECOND, FIRST)]:
        signer = key.client(signature_version=version)
        url = signer.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
        assert allowed_origin(preflight(server, url, own)) == own
        assert error_code(preflight(server, url, foreign)) == "AccessForbidden"
        assert error_code(preflight(server, url.replace(key.access_key_id, "x"), own)) == "AccessForbidden"


def test_request_signed_in_a_header_is_checked_against_its_own_rules(server, second, bucket):
    answer = preflight(server, f"{server.s3_url}/{bucket}/k", SECOND, names="authorization,x-amz-date")
    assert allowed_origin(answer) == SECOND

    def send(method, origin, site="cross-site"):
        headers = {"Origin": origin} | ({"Sec-Fetch-Site": site} if site else {})
        response = second.request(method, f"/{bucket}/k", headers=headers)
        return response.status_code, allowed_origin(response)

    assert [send("PUT", FIRST), send("GET", FIRST)] == [(403, None), (404, None)]
    assert [send("PUT", SECOND), send("DELETE", SECOND)] == [(200, SECOND), (403, None)]
    assert send("DELETE", server.s3_url, "same-origin") == (204, None)
    assert send("PUT", "app://notes", site=None) == (200, None)


def test_cached_preflight_admits_no_unsigned_write(server, s3, bucket):
    allow(s3, bucket, FIRST)
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    url = f"{server.s3_url}/{bucket}/k"

    def max_age(method, site):
        return preflight(server, url, SECOND, method, "authorization", site).headers["access-control-max-age"]

    # Over plain HTTP, a browser does not mark the write that would reuse the answer.
    assert [max_age("GET", None), max_age("PUT", "cross-site"), max_age("PUT", None)] == ["3600", "3600", "0"]
    for origin, status in (SECOND, 403), (FIRST, 200):
        headers = {"Origin": origin, "Sec-Fetch-Site": "cross-site"}
        assert requests.put(url, headers=headers, verify=server.verify, timeout=60).status_code == status


def test_form_gets_the_rules_of_its_signer(server, second, bucket):
    form = second.s3.generate_presigned_post(bucket, "k")
    assert allowed_origin(preflight(server, form["url"], SECOND, "POST")) == SECOND
    for origin, expected in [(SECOND, SECOND), (FIRST, None)]:
        options = {"files": {"file": b"x"}, "headers": {"Origin": origin}, "verify": server.verify}
        assert allowed_origin(requests.post(form["url"], form["fields"], timeout=60, **options)) == expected


def test_rules_do_not_keep_a_name_from_a_public_bucket(server, s3, second, bucket, anonymous):
    url = f"{server.s3_url}/{bucket}/k"
    assert allowed_origin(preflight(server, url, FIRST)) == FIRST
    second.s3.put_object(Bucket=bucket, Key="k", Body=b"second", ACL="public-read")
    allow(s3, bucket, FIRST)
    assert [allowed_origin(preflight(server, url, origin)) for origin in (FIRST, SECOND)] == [None, SECOND]
    with fails("BucketAlreadyExists", 409):
        s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.delete_bucket_cors(Bucket=bucket)
    s3.delete_bucket(Bucket=bucket)
    assert anonymous.get_object(Bucket=bucket, Key="k")["Body"].read() == b"second"
