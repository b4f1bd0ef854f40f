"""A store whose files a Python library reads, instead of wrk."""

import hashlib
import json
import random
import subprocess
from pathlib import Path

from . import contents, wrk
from .errors import BenchError
from .rows import Row
from .store import Store

ROOT = Path(__file__).resolve().parent.parent
PYTHON = ROOT / ".cache/python-bench/bin/python"


class PythonStore(Store):
    """Shares the server and the files of `store`. A slice reads every file once, in a new process."""

    def __init__(self, store: Store, library: str) -> None:
        super().__init__(store.label, store.group, store.endpoint, store.pool_file, store.pool)
        self.files = store.files
        self.library = library

    def run_slice(self, row: Row, seconds: int, seed: int) -> tuple[wrk.Summary, range]:
        numbers = random.Random(seed).sample(range(self.files), self.files)
        job = {
            "library": self.library,
            "native_url": f"http://{self.group.addresses['hay']}",
            "s3_url": f"http://{self.endpoint.address}",
            "key": self.endpoint.s3_key,
            "threads": row.connections,
            "paths": [self.endpoint.prefix + contents.path(number) for number in numbers],
        }
        # Neither library may find credentials, settings or a proxy outside the benchmark.
        environment = {
            "HOME": str(self.group.directory),
            "PYTHONPATH": str(ROOT / "clients/python/src"),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        command = [str(PYTHON), "-B", "-m", "bench.python_reader"]
        done = subprocess.run(
            command,
            input=json.dumps(job),
            cwd=ROOT,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            raise BenchError(f"reading with {self.library} failed:\n{done.stderr}")
        result = json.loads(done.stdout)
        written = b"".join(contents.content(self.pool, number, row.size_bytes) for number in numbers)
        if result["sha256"] != hashlib.sha256(written).hexdigest():
            raise BenchError(f"the files that {self.library} read differ from what was written")
        return wrk.Summary(self.files, result["seconds"], p99_us=0), range(self.files)
