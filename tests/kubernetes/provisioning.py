"""The chart's Job for `hay apply`, with the document of docs/guides/apply.md."""

import json
import secrets
import textwrap
from pathlib import Path

from release import TIMEOUT_SECONDS, Release

ROOT = Path(__file__).resolve().parents[2]
BUCKETS = {"loki": "logs", "shop": "uploads", "velero": "backups"}
SECRETS = {application: secrets.token_hex(20) for application in BUCKETS}


def prepare(release: Release) -> Path:
    """Creates the applications' Secrets, and returns a file of values. One Secret is mounted."""
    for application, secret in SECRETS.items():
        release.create_secret(application, {"secret": secret})
    document = (ROOT / "deploy/compose/store.yaml").read_text()
    document = document.replace("secret_env: LOKI_SECRET", "secret_file: /secrets/loki/secret")
    values = release.logs / "apply-values.yaml"
    values.write_text(f"""
s3: {{enabled: true}}
apply:
  secrets: [loki]
  secretEnv:
    SHOP_SECRET: {{name: shop, key: secret}}
    VELERO_SECRET: {{name: velero, key: secret}}
  document:
{textwrap.indent(document, "    ")}""")
    return values


def wait_for_job(release: Release) -> str:
    (job,) = release.kubectl("get", "jobs", "--selector=app=haystore-apply", "--output=name").split()
    release.kubectl("wait", job, "--for=condition=Complete", f"--timeout={TIMEOUT_SECONDS}s")
    return job


def verify(release: Release) -> None:
    """An upgrade replaces the Job, which then changes nothing. Each key reaches only its own bucket."""
    first = wait_for_job(release)
    release.upgrade("apply.prune=true")
    second = wait_for_job(release)
    assert second != first
    assert "no changes" in release.kubectl("logs", second)

    ip = release.kubectl("get", "service", "s3", "--output=jsonpath={.spec.clusterIP}")
    keys = json.dumps({f"{application}-1": secret for application, secret in SECRETS.items()})
    probe = (f"{ROOT}/.cache/python/bin/python", f"{ROOT}/tests/chart/bucket_access.py")
    access = json.loads(release.run(*probe, f"http://{ip}:8333", keys, *BUCKETS.values()))
    requests = ["put_object", "get_object", "list_objects_v2"]
    assert access == {f"{application}-1": {bucket: requests} for application, bucket in BUCKETS.items()}, access
