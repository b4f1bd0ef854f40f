"""What a browser gets for a public link, and access to the entries below a folder's link."""

import html
import io
import re
import zipfile

import pytest

from harness import Tenant, unique
from test_access import link as symlink
from test_access import put_policy, statement
from test_audited_directories import records, setting
from test_ciphertext import KEY
from test_public_links import FILE, create, grant, revoke, use
from test_undo import hay
from test_webhooks import put

BROWSER = {"Accept": "text/html,*/*;q=0.8", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}
BROWSER_WITHOUT_TLS = {"Accept": "text/html", "Upgrade-Insecure-Requests": "1"}
PROGRAMS = [
    {},
    {"Accept": "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2"},
    {"Accept": "image/*", "Sec-Fetch-Mode": "no-cors", "Sec-Fetch-Dest": "image"},
    BROWSER | {"Sec-Fetch-Dest": "iframe"},
    BROWSER | {"Range": "bytes=0-"},
]


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    put(tenant, FILE, "docs/sub/a", "private/sub/b")
    return tenant


def visit(server, link, **params):
    return use(server, link, headers=BROWSER, params=params)


def names(page):
    assert page.status_code == 200
    return [html.unescape(name) for name in re.findall('aria-label="Download (.*?)"', page.text)]


def assert_hidden(server, link, *entries):
    for entry in entries:
        replies = [use(server, link, method, params={"entry": entry}) for method in ("GET", "HEAD")]
        replies.append(visit(server, link, entry=entry))
        assert [reply.status_code for reply in replies] == [404] * 3, entry


def test_only_a_navigation_to_a_public_link_gets_a_page(server, tenant):
    link = create(tenant, label="For Ann")
    for headers in BROWSER, BROWSER_WITHOUT_TLS:
        page = use(server, link, headers=headers)
        assert "For Ann" in page.text and link["expires_at"][:19] in page.text and "noindex" in page.text
        assert tenant.name not in page.text
        assert (page.headers["Cache-Control"], page.headers["Referrer-Policy"]) == ("no-store", "no-referrer")
        assert page.headers["Content-Security-Policy"].startswith("default-src 'none'; script-src 'sha256-")
        assert "Sec-Fetch-Mode" in page.headers["Vary"]
    for headers in PROGRAMS:
        assert use(server, link, headers=headers).content == b"data", headers
    assert visit(server, link, download="").content == b"data"
    for direct in create(tenant, inline=True), tenant.native("POST", "presign", json={"path": FILE}).json():
        assert visit(server, direct).content == b"data"


def test_revoked_and_invalid_links_get_the_same_page(server, tenant):
    link = create(tenant, label="For Ann", password="sesame")
    revoke(tenant, link)
    page, invalid = visit(server, link), visit(server, {"url": "/api/nfs/presigned/other"})
    assert (page.status_code, invalid.status_code, page.text) == (401, 401, invalid.text)
    assert "This link is not available" in page.text
    assert use(server, link).json()["error"]["code"] == "unauthenticated"


def test_password_guards_pages_and_entries(server, tenant):
    link = create(tenant, "docs", label="For Ann", password="sesame")
    cookies = use(server, link, params="unlock", auth=("", "sesame")).cookies
    for params in "", "download", "entry=sub/", "entry=plan.txt&preview", "entry=plan.txt&download":
        page = use(server, link, headers=BROWSER, params=params)
        assert page.status_code == 401 and "needs a password" in page.text and "For Ann" not in page.text
        assert use(server, link, headers=BROWSER, params=params, cookies=cookies).status_code == 200


def test_folder_is_listed_in_pages_in_natural_order(server, tenant):
    folders = [f"{number}&+" for number in range(200)]
    put(tenant, *(f"docs/{name}/" for name in folders))
    link = create(tenant, "docs")
    first = visit(server, link)
    query = html.unescape(re.findall('rel="next" href="(.*?)"', first.text)[0])
    second = visit(server, {"url": link["url"].split("?")[0] + query})
    assert (names(first), names(second)) == (folders, ["sub", "plan.txt"])
    assert "Next page" not in second.text
    assert zipfile.ZipFile(io.BytesIO(visit(server, link, entry="sub/", download="").content)).namelist() == [
        "a"
    ]


def test_omitted_entries_neither_fill_a_page_nor_become_its_cursor(server, tenant):
    for number in range(201):
        tenant.s3.put_object(Bucket="docs", Key=f"omitted-{number}", Body=b"data", **KEY)
    page = visit(server, create(tenant, "docs"))
    assert "omitted-" not in page.text and "Next page" not in page.text
    assert names(page) == ["sub", "plan.txt"]


def test_folder_of_mostly_photos_is_a_grid(server, tenant):
    link = create(tenant, "docs")
    put(tenant, "docs/1.jpg", "docs/10.jpg", "docs/2.PNG", "docs/drawing.svg")
    assert 'class="grid"' not in visit(server, link).text
    put(tenant, "docs/11.webp")
    page = visit(server, link)
    assert page.text.count('class="thumbnail" data-url') == 4
    assert names(page) == ["sub", "1.jpg", "2.PNG", "10.jpg", "11.webp", "drawing.svg", "plan.txt"]


def test_photo_links_only_to_photos_that_the_link_shows(server, tenant):
    def steps(link, **params):
        page = visit(server, link, **params)
        assert page.status_code == 200
        return dict(re.findall('rel="(prev|next)" href=".*?entry=(.*?)"', page.text))

    put(tenant, "docs/1.jpg", "docs/2.jpg", "docs/3.txt", "docs/4.jpg", "docs/10.jpg")
    folder, single = create(tenant, "docs"), create(tenant, "docs/2.jpg")
    put_policy(tenant.s3, "docs", statement("Deny", "*", "s3:GetObject", "docs/4.jpg"))
    assert steps(folder, entry="1.jpg") == {"next": "2.jpg"}
    assert steps(folder, entry="2.jpg") == {"prev": "1.jpg", "next": "10.jpg"}
    assert steps(folder, entry="10.jpg") == {"prev": "2.jpg"}
    assert steps(single) == {}


def test_archive_counts_omitted_files_without_naming_them(server, tenant):
    put(tenant, "docs/hidden-denied")
    tenant.s3.put_object(Bucket="docs", Key="hidden-encrypted", Body=b"data", **KEY)
    put_policy(tenant.s3, "docs", statement("Deny", "*", "s3:GetObject", "docs/hidden-denied"))
    archive = zipfile.ZipFile(io.BytesIO(use(server, create(tenant, "/"), params="entry=docs/").content))
    *entries, report = archive.namelist()
    assert entries == ["plan.txt", "sub/", "sub/a"]
    assert archive.read(report).startswith(b"2 files ")
    assert b"hidden" not in archive.read(report)


@pytest.mark.parametrize("content_type", ["text/html", "image/svg+xml"])
def test_names_stay_text_and_stored_documents_never_run(server, tenant, content_type):
    name = '"><b>\u202etxt.exe'
    tenant.file("PUT", f"{name}/{name}", data=b"<b>", headers={"Content-Type": content_type})
    link, upload = create(tenant, name, label="<b>"), create(tenant, f"docs/{name}", method="upload")
    for page in visit(server, link), visit(server, link, entry=name), visit(server, upload):
        assert "U+202E" in page.text and "<b>" not in page.text and "\u202e" not in page.text
    headers = visit(server, link, entry=name, preview="").headers
    assert headers["Content-Security-Policy"] == "sandbox"
    assert headers["Content-Disposition"].startswith("attachment")


def test_entry_cannot_leave_the_link(server, tenant):
    other, mount = Tenant(server), f"shared/{unique('team')}"
    put(other, "theirs/sub/c")
    linked = symlink(other, "/theirs", tenant)
    tenant.native("POST", "namespaces", json={"path": f"/{mount}"})
    put(tenant, f"{mount}/d", f"{FILE}.old")
    hay(tenant, "snapshot", "create", "old", "/")
    assert_hidden(server, create(tenant), ".old")
    assert_hidden(
        server, create(tenant, "docs"), "../private/", "/private/", "%2e%2e/private/", "sub//a", "\0"
    )
    root = create(tenant, "/")
    assert names(visit(server, root)) == ["docs", "private", "shared"]
    assert names(visit(server, root, entry="shared/")) == []
    assert_hidden(server, root, *(linked + below for below in ("", "/", "/sub", "/sub/", "/sub/c")))
    assert_hidden(
        server, root, f"{mount}/", f"{mount}/d", f"tenant:{other.name}/theirs/", f"tenant:/@old/{FILE}"
    )
    snapshot = create(tenant, "tenant:/@old/")
    assert names(visit(server, snapshot, entry="docs/sub/")) == ["a"]
    assert_hidden(server, snapshot, f"{linked}/", f"tenant:{other.name}/theirs/")


def test_denial_before_the_first_visit_hides_only_its_file(server, tenant):
    link = create(tenant, "docs")
    put_policy(tenant.s3, "docs", statement("Deny", "*", "s3:GetObject", FILE))
    assert names(visit(server, link)) == ["sub"]
    assert b"plan.txt" not in use(server, link).content
    assert_hidden(server, link, "plan.txt")
    assert [path for path, _ in records(tenant, "read")] == ["docs/"]


def test_denials_and_audit_apply_to_entries(server, tenant):
    user = tenant.new_user()
    grant(tenant, f"user:{user.user}", "editor")
    setting(tenant, "PUT", "docs")
    link = create(user, "docs")
    assert use(server, link, params="entry=sub/a").content == b"data"
    assert set(records(tenant, "read")) == {
        (path, f"link of user:{user.user}") for path in ("docs/", "docs/sub/a")
    }
    put_policy(tenant.s3, "docs", statement("Deny", "*", "s3:GetObject", FILE))
    assert names(visit(server, link)) == ["sub"]
    assert_hidden(server, link, "plan.txt")
    put_policy(tenant.s3, "docs", statement("Deny", "*", "s3:ListBucket", "docs"))
    assert_hidden(server, link, "", "sub/", "sub/a")
