"""`hay apply`: tenants, buckets and keys from a file."""

import itertools
import json
import re
import secrets
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness import Key, fails, native, unique
from servers import hay_binary
from test_access import statement
from test_sessions import allow, policy
from wire import Wire

WRITE = "(?!GET|HEAD|POST imported-keys/check)"
RECORD = "PUT declarations"
LIFECYCLE = (
    "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix/></Filter>"
    "<Expiration><Days>7</Days></Expiration></Rule></LifecycleConfiguration>"
)
CORS = (
    "<CORSConfiguration><CORSRule><AllowedOrigin>https://shop.example</AllowedOrigin>"
    "<AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
)
LOCK = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
POLICY = {"Statement": [statement("Deny", "*", "s3:DeleteObject", "logs/*")]}


def admin_wire(server, directory):
    token = server.admin_token
    return Wire(SimpleNamespace(server=server, token=token, native=partial(native, server, token)), directory)


@pytest.fixture
def admin(server, tmp_path):
    with admin_wire(server, tmp_path) as wire:
        yield wire


class Setup:
    """A document for a new tenant, with every kind of setting but webhooks."""

    def __init__(self, wire):
        self.wire, self.name, self.secret = wire, unique("tenant"), secrets.token_hex(20)
        self.directory = wire.directory / self.name
        self.directory.mkdir()
        (self.directory / "secret").write_text(self.secret + "\r\n")
        (self.directory / "rules.xml").write_text(LIFECYCLE)
        self.key = {"user": "app", "id": self.name, "secret_file": "secret"}
        self.logs = {
            "grants": {"user:app": "editor", "group:staff": "viewer"},
            "encryption": "tenant",
            "versioning": "enabled",
            "object_lock": LOCK,
            "lifecycle_file": "rules.xml",
            "cors": CORS,
            "policy": json.dumps(POLICY),
        }
        self.tenant = {
            "quota": {"bytes": "1GB", "count": "distinct"},
            "trash": "30d",
            "chunking": "content",
            "links": {"creators": "owners", "max_lifetime": "7d"},
            "users": {"app": {"role": "member"}, "ann": {}},
            "groups": {"staff": {"members": ["user:ann"]}},
            "keys": {"app-1": self.key},
            "buckets": {"logs": self.logs},
        }
        self.document = {"tenants": {self.name: self.tenant}}

    def save(self):
        path = self.directory / "store.yaml"
        path.write_text(json.dumps(self.document, indent=1))
        return path

    def apply(self, *flags, **options):
        """Returns the changes as text."""
        output = self.wire.run("--json", "apply", self.save(), *flags, **options)
        assert self.secret not in output + self.wire.stderr
        self.summary = json.loads(output or "{}")
        return [f"{change['action']} {change['object']}" for change in self.summary.get("changes", [])]

    def kept(self):
        return {item["object"] for item in self.summary["kept"] if item["tenant"] == self.name}

    def refuses(self, cause, code=1, **options):
        self.apply(code=code, **options)
        assert cause in self.wire.stderr
        assert self.wire.statuses(WRITE) == []

    def grant(self, to, permission):
        grant = {"path": f"/tenant:{self.name}/logs/", "to": to, "permission": permission}
        self.wire.key.native("POST", "permissions", json=grant)

    def new_key(self, name, user):
        fields = {"tenant": self.name, "name": name, "user": user, "access": "write"}
        return Key(self.wire.key.server, self.wire.key.native("POST", "keys", json=fields).json())

    def works(self, key_id=None):
        key = Key(
            self.wire.key.server, {"name": "app", "access_key_id": key_id or self.name, "token": self.secret}
        )
        return key.request("GET", "/").status_code == 200

    def rotate(self):
        self.tenant["keys"] = {"app-2": self.key | {"id": unique("id")}}

    def audit(self):
        return self.wire.key.native("GET", "audit", params={"tenant": self.name}).json()["records"]


@pytest.fixture
def applied(admin):
    setup = Setup(admin)
    setup.apply()
    return setup


def test_the_manuals_document_gives_each_key_only_its_bucket(new_server, tmp_path):
    manual = (Path(__file__).parents[2] / "docs/guides/apply.md").read_text()
    document = re.search(r"```yaml\n(.*?)```", manual, re.DOTALL)[1]
    (tmp_path / "store.yaml").write_text(document, encoding="utf-8-sig", newline="\r\n")
    buckets = {"loki": "logs", "shop": "uploads", "velero": "backups"}
    variables = {f"{user.upper()}_SECRET": secrets.token_hex(20) for user in buckets}
    with new_server() as server, admin_wire(server, tmp_path) as wire:
        apply = partial(wire.run, "apply", "store.yaml", variables=variables)
        plan = apply("--dry-run", code=7)
        assert plan.startswith("+ create tenant acme (new and empty)\n") and not wire.statuses(WRITE)
        assert apply() == plan.replace("would apply", "applied")
        records = wire.key.native("GET", "audit?tenant=acme").json()
        assert apply() == apply("--dry-run") == "no changes\n"
        assert wire.key.native("GET", "audit?tenant=acme").json() == records
        for (user, own), secret in zip(buckets.items(), variables.values(), strict=True):
            key = Key(server, {"name": user, "access_key_id": f"{user}-1", "token": secret})
            key.s3.put_object(Bucket=own, Key="k", Body=b"x")
            assert key.get(own, "k") == b"x"
            for other in set(buckets.values()) - {own}:
                for call in (key.s3.put_object, key.s3.get_object):
                    with fails("AccessDenied"):
                        call(Bucket=other, Key="k")


def test_another_spelling_or_an_omission_changes_nothing(applied):
    records = applied.audit()
    (applied.directory / "rules.xml").write_text(LIFECYCLE.replace("<Prefix/>", "\n"))
    applied.logs["policy"] = json.dumps(POLICY, indent=2, sort_keys=True)
    applied.tenant |= {"quota": "1000MB", "trash": "720h", "links": {"creators": "owners"}}
    del applied.logs["cors"], applied.logs["grants"]
    applied.tenant["groups"]["staff"] = {}
    assert applied.apply("--prune") == applied.wire.statuses(WRITE) == []
    assert applied.audit() == records


@pytest.mark.parametrize("stride", [4, pytest.param(1, marks=pytest.mark.soak)])
def test_a_run_that_is_killed_at_any_request_is_finished_by_the_next(admin, stride):
    changes = Setup(admin).apply()
    order = ["set encryption", "set object-lock", "set lifecycle", "set policy", "create grant", "create key"]
    assert sorted(order, key=" ".join(changes).index) == order
    writes = [bool(re.match(f"(?!{RECORD}){WRITE}", exchange.request)) for exchange in admin.exchanges]
    for last in range(len(writes), 0, -stride):
        setup, count = Setup(admin), itertools.count(1)
        admin.after = {
            "": lambda count=count, last=last: admin.kill_client() if next(count) == last else None
        }
        setup.apply(code=-signal.SIGKILL)
        done = sum(writes[:last])
        admin.after = {}
        assert len(setup.apply()) == len(changes) - done
        assert setup.apply("--dry-run") == []


def test_two_runs_with_the_same_plan_both_succeed(server, admin):
    setup, barrier = Setup(admin), threading.Barrier(2, timeout=60)

    def wait_for_the_other():
        barrier.wait()

    def run(path):
        with admin_wire(server, admin.directory) as wire:
            wire.before = {WRITE: wait_for_the_other}
            return wire.hay("apply", path, "--prune")["changes"]

    empty = {"keys": {}, "groups": {"staff": {"members": []}}, "buckets": {"logs": {"grants": {}}}}
    for edit in ({}, empty):
        setup.tenant |= edit
        with ThreadPoolExecutor() as pool:
            first, second = pool.map(run, [setup.save()] * 2)
        assert first == second != []
        assert setup.apply("--prune") == []
    assert [change["action"] for change in first] == ["remove", "set", "remove", "remove"]


def test_drift_is_corrected_and_access_is_taken_away_first(applied):
    applied.grant("user:app", "owner")
    applied.wire.run("user", "role", applied.name, "app", "manager")
    applied.logs |= {"cors": "none", "grants": {"user:app": "viewer", "group:staff": "editor"}}
    planned = applied.apply("--dry-run", code=7)
    assert planned == [
        "set role of user app to member",
        "create grant of viewer to user:app on bucket logs",
        "remove grant of owner to user:app on bucket logs",
        "remove grant of editor to user:app on bucket logs",
        "remove cors of bucket logs",
        "create grant of editor to group:staff on bucket logs",
        "remove grant of viewer to group:staff on bucket logs",
    ]
    assert (applied.apply(), applied.apply()) == (planned, [])


def test_encryption_moves_between_root_and_bucket_without_a_gap(applied):
    for root, bucket in (("tenant", "inherit"), ("inherit", "tenant")):
        applied.tenant["encryption"], applied.logs["encryption"] = root, bucket
        assert [change.split()[-1] for change in applied.apply()] == ["tenant", "inherit"]


def test_prune_removes_only_what_named_objects_have_beyond_the_file(applied):
    applied.grant("everybody", "viewer")
    extra = applied.new_key("extra", "app")
    applied.wire.run("user", "create", applied.name, "bob")
    applied.wire.run("permission", "grant", f"/tenant:{applied.name}/", "--to", "user:bob")
    unmanaged = applied.new_key("laptop", "bob")
    applied.tenant["groups"] = {"staff": {"members": []}}
    assert applied.apply() == [] and len(applied.summary["unlisted"]) == 3
    assert applied.apply("--prune") == [
        "remove member user:ann of group staff",
        "set key extra to disabled",
        "remove grant of viewer to everybody on bucket logs",
    ]
    assert applied.wire.stderr.count("user:bob also has viewer on the root") == 1
    extra.native("GET", "whoami", expect=403)
    assert unmanaged.keys("logs") == []


def test_prune_names_what_it_leaves_in_place(applied):
    applied.wire.run("permission", "grant", f"/tenant:{applied.name}/", "--to", "user:ann")
    applied.document = {"name": "other", "tenants": {applied.name: {"users": {"ann": {}}, "keys": {}}}}
    assert applied.apply("--prune") == applied.summary["warnings"] == []
    assert applied.kept() == {
        "user app",
        "key app-1",
        "group staff",
        "member user:ann of group staff",
        "bucket logs",
        "grant of viewer to user:ann on the root",
        "grant of editor to user:app on bucket logs",
        "grant of viewer to group:staff on bucket logs",
    }
    text = applied.wire.run("apply", applied.save(), "--prune", "--dry-run")
    assert "unlisted key app-1" in text and "unlisted tenant default" in text
    assert text.endswith("unlisted items left in place\n")


def test_prune_disables_what_the_file_has_dropped_until_it_returns(applied):
    applied.document["tenants"][applied.name] = {"users": {"ann": {}}}
    assert applied.apply() == [] and len(applied.summary["unlisted"]) == 2
    planned = applied.apply("--prune", "--dry-run", code=7)
    assert planned == ["set user app to disabled", "set key app-1 to disabled"] and applied.works()
    assert (applied.apply("--prune"), applied.apply("--prune")) == (planned, [])
    assert not applied.works() and applied.wire.statuses(WRITE) == []
    applied.document["tenants"][applied.name] = applied.tenant
    assert applied.apply() == ["set user app to enabled", "set key app-1 to enabled"]
    assert applied.works()
    applied.rotate()
    assert applied.apply("--prune") == ["create key app-2", "set key app-1 to disabled"]
    applied.tenant["keys"] = {"app-1": applied.key}
    assert applied.apply("--prune") == ["set key app-1 to enabled", "set key app-2 to disabled"]


@pytest.mark.parametrize("is_pruned_first", [False, True])
def test_what_was_disabled_by_hand_stays_disabled(applied, is_pruned_first):
    applied.document["tenants"][applied.name] = {}
    if is_pruned_first:
        applied.apply("--prune")
    applied.wire.run("key", "disable", applied.name, "app-1")
    applied.wire.run("user", "disable", applied.name, "app")
    applied.apply("--prune")
    applied.document["tenants"][applied.name] = applied.tenant
    assert applied.apply("--prune") == ["set user ann to enabled"]
    assert applied.wire.stderr.count("stays disabled") == 2 and not applied.works()


def test_documents_share_a_tenant_and_a_user(applied):
    first, other_id = applied.document, unique("id")
    tenant = {"users": {"app": {}}, "keys": {"app-2": applied.key | {"id": other_id}}}
    second = applied.document = {"name": "second", "tenants": {applied.name: tenant}}
    assert applied.apply("--prune") == ["create key app-2"]
    applied.document = first
    assert applied.apply("--prune") == []
    first["tenants"][applied.name] = {}
    assert applied.apply("--prune") == ["set user ann to disabled", "set key app-1 to disabled"]
    assert "user:app is kept, because it is also listed by second" in applied.wire.stderr
    assert applied.works(other_id)
    applied.document = second | {"tenants": {applied.name: {}}}
    assert applied.apply("--prune") == ["set user app to disabled", "set key app-2 to disabled"]


@pytest.mark.parametrize("choose", [min, max])
def test_a_dropped_tenant_is_pruned_but_not_that_of_another_file(applied, choose):
    setups = {setup.name: setup for setup in (Setup(applied.wire), Setup(applied.wire), Setup(applied.wire))}
    writer = setups[choose(setups)]
    writer.document["tenants"] = {name: setup.tenant for name, setup in setups.items()}
    writer.apply()
    del writer.document["tenants"][writer.name]
    assert len(writer.apply("--prune")) == 3
    assert {change["tenant"] for change in writer.summary["changes"]} == {writer.name}
    assert not writer.works() and applied.works()
    assert writer.apply("--prune") == applied.wire.statuses(WRITE) == []


def test_prune_spares_the_caller_and_what_was_created_by_hand(applied):
    applied.wire.run("user", "create", applied.name, "bob")
    applied.tenant["users"] |= {"ann": {"role": "manager"}, "bob": {}, "eve": {}}
    applied.apply()
    applied.wire.run("user", "delete", applied.name, "eve", "--yes")
    applied.wire.run("user", "create", applied.name, "eve")
    manager = applied.new_key("laptop", "ann")
    applied.new_key("own", None)
    applied.document["tenants"][applied.name] = {}
    assert applied.apply("--prune", key=manager) == ["set user app to disabled"]
    assert applied.apply("--prune") == ["set user ann to disabled", "set key app-1 to disabled"]
    assert {"user bob", "user eve", "key own"} <= applied.kept()


def test_a_file_adopts_its_keys_and_their_users_from_before_there_were_records(admin):
    setup = Setup(admin)
    admin.run("tenant", "create", setup.name)
    admin.run("user", "create", setup.name, "app")
    key = {"name": "app-1", "user": "app", "access_key_id": setup.name, "secret_access_key": setup.secret}
    admin.key.native("POST", "imported-keys", json=key | {"tenant": setup.name, "access": "write"})
    setup.apply()
    setup.document["tenants"][setup.name] = {"users": {"ann": {}}}
    assert setup.apply("--prune") == ["set user app to disabled", "set key app-1 to disabled"]


def test_a_tenant_does_not_learn_the_other_tenants_of_a_file(admin):
    setup, other = Setup(admin), Setup(admin)
    setup.document["tenants"][other.name] = other.tenant
    setup.tenant["users"]["ann"] = {"role": "manager"}
    setup.apply()
    del setup.document["tenants"][other.name]
    manager, own = setup.new_key("laptop", "ann"), setup.new_key("own", None)
    for key, items in ((manager, ["policy:logs", "user:ann", "user:app"]), (own, ["policy:logs"])):
        assert [found["item"] for found in key.native("GET", "declarations").json()["declarations"]] == items
    setup.apply("--prune")
    records = own.native("GET", "audit").text
    assert "drops another tenant" in records and other.name not in records


def test_a_suspended_tenant_can_be_dropped(admin):
    setup, other = Setup(admin), Setup(admin)
    setup.document["tenants"][other.name] = other.tenant
    setup.apply()
    admin.run("tenant", "suspend", other.name)
    del setup.document["tenants"][other.name]
    assert setup.apply() == []
    assert "set key app-1 to disabled" in setup.apply("--prune")


def test_a_piped_document_needs_a_name_to_prune(server, applied):
    def pipe(users, *flags, **fields):
        document = json.dumps({"tenants": {applied.name: {"users": users}}} | fields)
        env = {"HAY_SERVER": f"http://127.0.0.1:{applied.wire.server_port}", "HAY_TOKEN": server.admin_token}
        command = [hay_binary(), "apply", "/dev/stdin", *flags]
        return subprocess.run(command, input=document, env=env, text=True, capture_output=True, check=False)

    assert pipe({"bob": {}}).returncode == pipe({"eve": {}}, name="piped").returncode == 0
    refused = pipe({}, "--prune")
    assert refused.returncode == 2 and "top-level `name`" in refused.stderr
    assert re.findall("set user (.*) to disabled", pipe({}, "--prune", name="piped").stdout) == ["eve"]


def test_only_an_administrator_declares_keys_and_tenants(applied):
    applied.wire.run("user", "role", applied.name, "ann", "manager")
    manager = applied.new_key("laptop", "ann")
    for item, status in (("key:app-1", 403), ("tenant:default", 403), ("app", 400), ("user:a/b", 400)):
        request = {"document": "store.yaml", "action": "disable", "items": [item]}
        manager.native("PUT", "declarations", json=request, expect=status)
    applied.new_key("own", None).native(
        "PUT", "declarations", json=request | {"items": ["user:app"]}, expect=403
    )
    assert applied.works()


def test_a_long_file_is_recorded_and_read_in_pages(admin):
    setup = Setup(admin)
    setup.apply()
    for start in (0, 200):
        items = [f"user:{number}" for number in range(start, start + 200)]
        request = {"document": "store.yaml", "action": "list", "items": items}
        admin.key.native("PUT", f"declarations?tenant={setup.name}", json=request)
    assert setup.apply("--prune") == []
    left = admin.key.native("GET", f"declarations?tenant={setup.name}").json()["declarations"]
    assert [found["item"] for found in left] == ["key:app-1", "policy:logs", "user:ann", "user:app"]


def test_a_dropped_policy_loses_only_its_public_allows(applied):
    ann = f"arn:aws:iam::{applied.name}:user/ann"
    private = [*POLICY["Statement"], statement("Allow", ann, "s3:GetObject", "logs/*")]
    names = {kind: unique(kind) for kind in ("omitted", "manual")}

    def public(bucket):
        return [statement("Allow", "*", "s3:GetObject", f"{bucket}/*")]

    applied.logs["policy"] = json.dumps({"Statement": public("logs") + private})
    buckets = applied.tenant["buckets"]
    buckets[names["omitted"]] = {"policy": json.dumps({"Statement": public(names["omitted"])})}
    buckets[names["manual"]] = {}
    applied.apply()
    s3 = applied.new_key("own", None).s3
    s3.put_bucket_policy(Bucket=names["manual"], Policy=json.dumps({"Statement": public(names["manual"])}))
    del applied.logs["policy"], buckets[names["omitted"]]
    assert applied.apply() == [] and len(applied.summary["unlisted"]) == 2
    assert applied.apply("--prune") == [
        f"remove public access from the policy of bucket {name}" for name in ("logs", names["omitted"])
    ]
    assert json.loads(s3.get_bucket_policy(Bucket="logs")["Policy"]) == {"Statement": private}
    with fails("NoSuchBucketPolicy"):
        s3.get_bucket_policy(Bucket=names["omitted"])
    assert "Allow" in s3.get_bucket_policy(Bucket=names["manual"])["Policy"]
    assert applied.apply("--prune") == []


def test_a_pruned_policy_keeps_its_principals(applied):
    def about(effect, user):
        return statement(effect, f"arn:aws:iam::{applied.name}:user/{user}", "s3:GetObject", "logs/*")

    for user in ("bob", "eve"):
        applied.wire.run("user", "create", applied.name, user)
    own = applied.new_key("own", None)
    public = statement("Allow", "*", "s3:GetObject", "logs/*")
    logs = {"policy": json.dumps({"Statement": [public, about("Allow", "bob"), about("Deny", "eve")]})}
    applied.document = {"name": "site", "tenants": {applied.name: {"buckets": {"logs": logs}}}}
    applied.apply(key=own)
    own.s3.put_object(Bucket="logs", Key="a", Body=b"x")
    for user in ("bob", "eve"):
        applied.wire.run("user", "delete", applied.name, user, "--yes")
    applied.wire.run("user", "create", applied.name, "bob")
    later_bob = applied.new_key("laptop", "bob")

    logs.clear()
    assert applied.apply("--prune", key=own) == []
    assert "policy:logs is kept, because it is also listed by store.yaml" in applied.wire.stderr
    del applied.logs["policy"]
    applied.document = {"tenants": {applied.name: applied.tenant}}
    assert later_bob.get("logs", "a") == b"x"
    assert applied.apply("--prune") == ["remove public access from the policy of bucket logs"]
    with fails("AccessDenied"):
        later_bob.get("logs", "a")


def test_a_tenants_own_key_prunes_its_policy(applied):
    own, bucket = applied.new_key("own", None), unique("site")
    public = {"policy": json.dumps({"Statement": [statement("Allow", "*", "s3:GetObject", f"{bucket}/*")]})}
    applied.document = {"name": "site", "tenants": {applied.name: {"buckets": {bucket: public}}}}
    applied.apply(key=own)
    public.clear()
    assert applied.apply("--prune", key=own) == [f"remove public access from the policy of bucket {bucket}"]
    with fails("NoSuchBucketPolicy"):
        own.s3.get_bucket_policy(Bucket=bucket)


def test_the_plan_shows_old_and_new_values_but_no_secret(applied):
    (applied.directory / "rules.xml").write_text(LIFECYCLE.replace("7", "36"))
    applied.logs |= {"cors": "none", "policy": json.dumps(POLICY).replace("Deny", "Allow")}
    applied.tenant["trash"] = "off"
    applied.document["webhook_targets"] = {
        "new": {"url": "https://localhost/hidden?hidden", "tenants": "all"}
    }
    applied.rotate()
    text = applied.wire.run("apply", applied.save(), "--dry-run", code=7)
    assert {
        "30 d -> off",
        "Rules[rule-1].Expiration.Days: 7 -> 36",
        'CORSRules[0].AllowedMethods: ["GET"] -> (unset)',
        'Statement[0].Effect: "Deny" -> "Allow"',
    } <= set(map(str.strip, text.splitlines()))
    applied.apply("--dry-run", code=7)
    assert all(change["old"] != change["new"] for change in applied.summary["changes"])
    assert not re.search(f"hidden|{applied.secret}", text + json.dumps(applied.summary))


def test_lifecycle_and_cors_take_the_json_of_mc_and_the_aws_cli(applied):
    conditions = {"Prefix": "a&b/", "Tags": [{"Key": "a", "Value": "b"}], "ObjectSizeGreaterThan": 1000}
    from_mc = [
        {"Expiration": {"Days": 3}, "Filter": {"And": conditions}},
        {"Expiration": {"Date": "2099-01-01T00:00:00Z"}, "Filter": {"Tag": {"Key": "a"}}},
        {"Expiration": {"ExpiredObjectDeleteMarker": True}},
        {"NoncurrentVersionExpiration": {"NoncurrentDays": 4, "NewerNoncurrentVersions": 2}},
    ]
    cors = [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET", "PUT"], "MaxAgeSeconds": 60}]
    save = partial((applied.directory / "rules.json").write_text, encoding="utf-8-sig", newline="\r\n")
    save(json.dumps({"Rules": [rule | {"Status": "Enabled"} for rule in from_mc]}, indent=4))
    applied.logs |= {"lifecycle_file": "rules.json", "cors": json.dumps({"CORSRules": cors})}
    assert (len(applied.apply()), applied.apply()) == (2, [])
    s3 = applied.new_key("own", None).s3
    assert s3.get_bucket_cors(Bucket="logs")["CORSRules"] == cors
    from_aws = s3.get_bucket_lifecycle_configuration(Bucket="logs")
    del from_aws["ResponseMetadata"]
    assert from_aws["Rules"][0]["Filter"] == {"And": conditions}
    save(json.dumps(from_aws, indent=4, default=lambda date: date.isoformat()))
    assert applied.apply() == []
    for rule, cause in (
        ('{"Filter": {"prefix": "a/"}}', "Rules[0].Filter.prefix: unknown field"),
        ('{"Filter": null}', "Filter must be an object"),
        ('{"Prefix": "a/", "Prefix": ""}', "same name twice"),
        ('{"Transitions": [{"Days": 1}]}', "not supported"),
        ("{}", "JSON document is invalid: a rule's Status"),
    ):
        save(f'{{"Rules": [{rule}]}}')
        applied.refuses(cause, code=2)


def test_an_old_key_is_disabled_last_unless_it_could_gain_access(applied):
    applied.rotate()
    grants = applied.logs["grants"]
    for section, field, value, position in (
        (grants, "user:ann", "owner", -1),
        (grants, "user:app", "viewer", -1),
        (grants, "user:app", "owner", 0),
        (grants, "group:staff", "owner", 0),
        (applied.tenant["groups"]["staff"], "members", ["user:ann", "user:app"], 0),
        (applied.tenant["users"]["app"], "role", "manager", 0),
        (applied.logs, "policy", "none", 0),
    ):
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(section, field, value)
            assert applied.apply("--prune", "--dry-run", code=7)[position] == "set key app-1 to disabled"


def test_a_rollback_after_a_rotation_keeps_the_working_key(applied):
    applied.rotate()
    assert applied.apply("--prune") == ["create key app-2", "set key app-1 to disabled"]
    applied.wire.key.native("DELETE", f"keys/app-1?tenant={applied.name}")
    applied.tenant["keys"] = {"app-1": applied.key}
    assert applied.apply("--prune", code=6) == []
    assert "key app-2 is kept" in applied.wire.stderr


def test_a_member_does_not_prune_the_grant_that_it_needs(applied):
    applied.grant("user:ann", "owner")
    applied.document["tenants"][applied.name] = {"buckets": {"logs": {"grants": {}}}}
    assert len(applied.apply("--prune", key=applied.new_key("laptop", "ann"))) == 2
    assert "owner to user:ann on bucket logs is kept" in applied.wire.stderr


def test_a_policy_that_denies_the_run_is_named_and_can_be_removed(applied):
    transport = {"aws:SecureTransport": "true" if applied.wire.key.server.ca_file else "false"}
    deny = statement("Deny", "*", "s3:*", "logs", Condition={"Bool": transport})
    applied.logs["policy"] = json.dumps({"Statement": [deny]})
    applied.apply()
    applied.refuses("the bucket's policy may deny this", code=4)
    applied.tenant["buckets"]["logs"] = {"policy": "none"}
    assert applied.apply() == ["remove policy of bucket logs"]


def test_a_revoked_key_is_reported_and_the_rest_is_applied(applied):
    applied.wire.run("user", "delete", applied.name, "app", "--yes")
    assert "create user app (member)" in applied.apply("--prune", code=6)
    assert "key app-1 was revoked" in applied.summary["warnings"][0]
    assert applied.apply("--prune", code=6) == []


def test_impossible_changes_are_refused_before_any_other(applied):
    applied.tenant["trash"] = "off"
    (applied.directory / "other").write_text(secrets.token_hex(20))
    applied.wire.key.native("PUT", f"files/tenant:{applied.name}/file")
    for section, field, value, cause in (
        (applied.key, "secret_file", "other", "key app-1 has another secret"),
        (applied.key, "id", unique("id"), "exists with another id"),
        (applied.key, "user", "ann", "belongs to another"),
        (applied.key, "access", "read", "cannot change"),
        (applied.logs, "versioning", "off", "versioning cannot be turned off"),
        (applied.logs, "versioning", "suspended", "object lock needs versioning"),
        (applied.logs, "object_lock", "none", "object lock cannot be turned off"),
        (applied.logs, "grants", {"user:typo": "viewer"}, "user typo does not exist"),
        (applied.logs, "grants", {"tenant:typo": "viewer"}, "tenant typo does not exist"),
        (applied.logs, "grants", {f"tenant:{applied.name}": "viewer"}, "the bucket's own tenant"),
        (applied.logs, "webhooks", {"index": {"target": "typo"}}, "target typo does not exist"),
        (applied.tenant, "buckets", {"file": {}}, "a file or link has this name"),
    ):
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(section, field, value)
            applied.refuses(cause)


def test_a_manager_applies_its_own_tenant_and_prunes_no_key(applied):
    applied.tenant["users"]["ann"] = {"role": "manager"}
    applied.apply()
    manager = applied.new_key("laptop", "ann")
    applied.refuses("administrator", code=4, key=manager)
    applied.tenant["keys"] = {}
    applied.tenant["buckets"]["new"] = {"cors": CORS, "grants": {"user:app": "viewer"}}
    assert len(applied.apply("--prune", key=manager)) == 3
    assert applied.apply(key=manager) == applied.summary["unlisted"] == []
    applied.tenant |= {"quota": "2GB", "users": {"ann": {"role": "member"}}}
    applied.refuses("only an administrator can set quota", key=manager)
    assert "cannot change its own role" in applied.wire.stderr
    Setup(applied.wire).refuses("administrator", code=4, key=manager)


def test_webhooks_keep_the_fields_that_the_file_omits(admin, request):
    setup = Setup(admin)
    target = {"url": f"http://127.0.0.1:{admin.server_port}", "tenants": [setup.name], "batch": 5}
    setup.document["webhook_targets"] = {setup.name: target}
    request.addfinalizer(partial(admin.key.native, "DELETE", f"webhooks/targets/{setup.name}"))
    setup.logs["webhooks"] = {"index": {"target": setup.name, "suffix": ".jpg"}}
    setup.logs["notification"] = (
        f"<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::{setup.name}</Queue>"
        "<Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>"
    )
    setup.apply()
    setup.logs["webhooks"] = {"index": {"target": setup.name, "prefix": "a/"}}
    assert (setup.apply(), setup.apply()) == (["set webhook index of bucket logs"], [])
    rules = admin.key.native("GET", f"webhooks/rules?path=tenant:{setup.name}/").json()["rules"]
    assert {(rule["prefix"], rule["suffix"]) for rule in rules} == {("", ""), ("a/", ".jpg")}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("bukets: {}", "`bukets`: unknown field"),
        ("users: {a: {}, a: {}}", "set twice"),
        ("users: {a: &x {}, b: *x}", "aliases"),
        ("users: [a]", "expected a section"),
        ('users: {"a\\e": {}}', "control characters"),
        ("users: {a: {role: boss}}", "`member` or `manager`"),
        ("groups: {g: {members: 'user:a, user:b'}}", "expected a list"),
        ("quota:", "value is missing"),
        ("trash: 30", "needs a unit"),
        ("buckets: {Logs: {}}", "lower-case"),
        ("buckets: {logs: {grants: {ann: editor}}}", "user:NAME"),
        ("buckets: {logs: {policy: '{'}}", "not JSON"),
        ("buckets: {logs: {cors_file: /dev/zero}}", "longer than"),
        ("keys: {key: {user: a, secret: hidden}}", "unknown field"),
        ("keys: {key: {user: a, secret_env: hidden}}", "not set"),
        ("keys: {key: {user: a, secret_env: WEAK}}", "`key`: the secret is weak"),
        ("keys: {key: {user: a, secret_env: NOTED}}", "a comment or quotes"),
        ("keys: {key: {user: a, secret_file: missing}}", "cannot read missing"),
        ("keys: {key: {user: a, secret_env: GOOD}, other: {id: key}}", "same id"),
    ],
)
def test_bad_input_is_refused_with_its_line_before_any_request(admin, text, cause):
    (admin.directory / "bad.yaml").write_text(f"tenants:\n  acme:\n    {text}\n")
    secret = secrets.token_hex(20)
    variables = {"WEAK": "hidden", "GOOD": secret, "NOTED": f"{secret} # hidden"}
    admin.run("apply", "bad.yaml", code=2, variables=variables)
    assert admin.stderr.startswith("hay: bad.yaml, line 3: ") and cause in admin.stderr
    assert not re.search("hidden|\x1b", admin.stderr) and admin.exchanges == []


def test_a_keys_policy_and_expiry_are_set_once(admin):
    setup = Setup(admin)
    text = policy(allow("s3:PutObject", "logs/in/*"))
    (setup.directory / "key.json").write_text(text)
    setup.key |= {"policy_file": "key.json", "expires": "2099-12-31"}
    setup.apply()
    assert setup.summary["changes"][-1]["new"]["policy"] == json.loads(text)
    key = Key(admin.key.server, {"name": "app-1", "access_key_id": setup.name, "token": setup.secret})
    key.s3.put_object(Bucket="logs", Key="in/a")
    with fails("AccessDenied"):
        key.s3.put_object(Bucket="logs", Key="out/a")
    del setup.key["policy_file"]
    assert setup.apply() == []
    setup.key |= {"policy": json.dumps(json.loads(text), indent=3), "expires": "2100-01-01T01:00:00+01:00"}
    assert setup.apply() == []
    for change, cause, code in [
        ({"policy": "none"}, "the policy of key app-1 cannot change", 1),
        ({"policy": policy(allow("s3:*", "*"))}, "the policy of key app-1 cannot change", 1),
        ({"expires": "2098-01-01"}, "the expiry of key app-1 cannot change", 1),
        ({"policy": "{}"}, "invalid key policy", 2),
        ({"expires": "7d"}, "2030-12-31", 2),
    ]:
        setup.tenant["keys"]["app-1"] = setup.key | change
        setup.refuses(cause, code)


def test_a_policy_is_not_ignored_for_an_existing_key(applied):
    applied.key["policy"] = policy(allow("s3:GetObject", "*"))
    applied.refuses("the policy of key app-1 cannot change")


def test_bucket_quota_and_root_grants(applied):
    applied.tenant["buckets"]["small"] = {"quota": "1kB"}
    applied.tenant["grants"] = {"user:ann": "editor"}
    assert len(applied.apply()) == 3
    assert applied.apply("--prune") == []
    put = partial(applied.new_key("desk", "ann").s3.put_object, Bucket="small")
    put(Key="fits", Body=bytes(1000))
    with fails("QuotaExceeded"):
        put(Key="more", Body=b"x")
    applied.tenant["buckets"]["small"] = {"quota": "none"}
    assert applied.apply() == ["remove quota of bucket small"]
    put(Key="more", Body=b"x")
    applied.tenant["grants"] = {}
    del applied.tenant["keys"], applied.tenant["users"]
    applied.document["name"] = "grants"
    assert applied.apply("--prune") == ["remove grant of editor to user:ann on the root"]
    with fails("AccessDenied"):
        put(Key="last")
