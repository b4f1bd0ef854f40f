"""The parameter `encoding-type` of listings."""

from urllib.parse import quote

import pytest

from test_listing import put


@pytest.mark.parametrize(
    ("query", "marker", "elements"),
    [
        ("", "marker", ["Marker", "NextMarker"]),
        ("list-type=2", "start-after", ["StartAfter"]),
        ("versions=", "key-marker", ["KeyMarker", "NextKeyMarker"]),
        ("uploads=", "key-marker", ["KeyMarker", "NextKeyMarker"]),
    ],
)
def test_url_encoding_covers_every_element_with_a_key(tenant, s3, bucket, query, marker, elements):
    prefix, encoded = "run=00:00+00:00/", "run%3D00%3A00%2B00%3A00/"
    for name in ["a+", "b", "c"]:
        put(s3, bucket, prefix + name)
        s3.create_multipart_upload(Bucket=bucket, Key=prefix + name)
    value, limit = quote(prefix, safe=""), "max-uploads" if query == "uploads=" else "max-keys"
    query = f"delimiter=%2B&encoding-type=url&{marker}={value}&{limit}=2&prefix={value}&{query}".rstrip("&")
    text = tenant.request("GET", f"/{bucket}?{query}").text
    assert f"<Prefix>{encoded}</Prefix>" in text and f"<Prefix>{encoded}a%2B</Prefix>" in text
    assert "<Delimiter>%2B</Delimiter>" in text
    assert all(f"<{element}>{encoded}" in text for element in ["Key", *elements]), text
