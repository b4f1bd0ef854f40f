"""The native search by name."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Tenant, unique
from test_access import grant, link, put_policy, statement


def pages(key, path, name, after="", **options):
    while after is not None:
        page = key.native("GET", f"search/{path}", params={"name": name, "after": after, **options}).json()
        after = page["next"]
        yield page


def find(*arguments, **options):
    return [entry["path"] for page in pages(*arguments, **options) for entry in page["entries"]]


def put(key, *paths):
    for path in paths:
        key.file("PUT", path, data=b"x")


def test_search_ignores_case_accents_and_composition(tenant):
    names = {
        "img": "my_IMG_1.jpg",
        "RÉSUMÉ": "re\u0301sume\u0301",
        "strasse": "Straße",
        "οδος": "ΟΔΟΣΑ",
        "%": "5%",
    }
    put(tenant, "d-img", *(f"d/e/{name}" for name in names.values()))
    for text, name in names.items():
        assert find(tenant, "d", text) == [f"d/e/{name}"]
    assert find(tenant, "", "D", limit=1) == ["d-img", "d/"]
    for text in ["", "d/e", "x" * 256]:
        tenant.native("GET", "search/", params={"name": text}, expect=400)


def test_search_pauses_and_continues(new_server):
    # PostgreSQL would take too long for 10,000 entries. Each file comes with 50 directories.
    with new_server(postgres=False) as server, ThreadPoolExecutor(8) as pool:
        tenant, paths = Tenant(server), [f"{n}/{'d/' * 49}f" for n in range(200)]
        list(pool.map(lambda path: put(tenant, path), [*paths, "z/needle"]))
        assert [len(page["entries"]) for page in pages(tenant, "", "needle")] == [0, 1]


def test_search_stays_within_grants(server, tenant):
    user, other, shared = tenant.new_user(), Tenant(server), f"shared/{unique('team')}/"
    tenant.native("POST", "namespaces", json={"path": f"/{shared[:-1]}"})
    put(tenant, "open/plan", "private/plan", f"{shared}plan")
    grant(tenant, "/open/", user, "viewer")
    assert find(user, "open", "plan") == ["open/plan"]
    for path in ["", "private", shared]:
        user.native("GET", f"search/{path}", params={"name": "plan"}, expect=404)
    name = link(tenant, "/open/", other)
    assert (find(other, name, "plan"), find(other, "", "plan")) == ([f"{name}/plan"], [])
    assert next(pages(tenant, "", "plan"))["mounts"] == [shared]
    assert find(tenant, shared, "plan") == [f"{shared}plan"]
    tenant.native("POST", "snapshots", json={"path": "/open", "name": "old"})
    assert find(user, "tenant:/@old/open", "plan") == ["tenant:/@old/open/plan"]


@pytest.mark.parametrize("pattern", ["hr/", "hr/*"])
def test_search_skips_what_a_policy_hides(tenant, s3, bucket, pattern):
    put(tenant, *(f"{bucket}/{key}" for key in ["a-pay", "hr/pay", "hr/secret/pay", "z/pay"]))
    condition = {"StringLike": {"s3:prefix": pattern}}
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucket", bucket, Condition=condition))
    assert find(tenant, "", "pay", limit=1) == [f"{bucket}/a-pay", f"{bucket}/z/pay"]
    assert find(tenant, bucket, "pay", after="hr/secret/") == [f"{bucket}/z/pay"]
    tenant.native("GET", f"search/{bucket}/hr", params={"name": "pay"}, expect=403)
