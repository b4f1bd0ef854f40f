"""Makes random changes to one directory, and keeps its model."""

import itertools
import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from .interfaces import OUTAGES, Interface, Native
from .model import Model, digest

# Older snapshots are deleted, which gives garbage collection work.
SNAPSHOTS_MAX = 2


@dataclass(frozen=True)
class Profile:
    name: str
    encryption: str
    sizes_bytes: Sequence[int]
    # Limits the certain files, and also the required trash items.
    files_max: int

    @property
    def marker(self) -> bytes:
        """Begins every file, so that plaintext can be found on disk. It does not compress."""
        return random.Random(self.name).randbytes(32)


class Writer:
    """`gateways` serve the operations that only the native API has."""

    def __init__(
        self, seed: int, profile: Profile, interfaces: Sequence[Interface], gateways: Sequence[Native]
    ) -> None:
        self.profile = profile
        self.model = Model(f"data/{profile.name}")
        self.done = Counter()
        self._random = random.Random(f"{seed}-{profile.name}")
        self._interfaces = interfaces
        self._gateways = gateways
        self._numbers = itertools.count()

    def step(self) -> None:
        interface = self._random.choice(self._interfaces)
        gateway = self._random.choice(self._gateways)
        try:
            self._change(interface, gateway)
        except OUTAGES:
            self.done["interrupted"] += 1

    def _change(self, interface: Interface, gateway: Native) -> None:
        paths = self.model.certain_paths()
        if len(paths) <= self._random.randrange(self.profile.files_max):
            self._write(interface, self._new_path())
            return
        if len(self.model.trash_required) > self.profile.files_max:
            self._take_from_trash(gateway, restores=len(paths) < self.profile.files_max)
        path = self._random.choice(paths)
        self._read(interface, path)
        match self._random.choices(["write", "delete", "rename", "snapshot"], [5, 3, 1, 1])[0]:
            case "write":
                self._write(interface, path)
            case "delete":
                self._delete(interface, path)
            case "rename":
                self._rename(gateway, path)
            case "snapshot":
                self._snapshot(gateway)
        self._read(self._random.choice(self._interfaces), path)

    def _new_path(self) -> str:
        return f"{self.model.directory}/{next(self._numbers)}"

    def _read(self, interface: Interface, path: str) -> None:
        found = digest(interface.read(path))
        assert found in self.model.files.get(path, {None}), f"{path} in {interface.name}"
        self.done[f"{interface.name} read"] += 1

    def _write(self, interface: Interface, path: str) -> None:
        data = self.profile.marker + self._random.randbytes(self._random.choice(self.profile.sizes_bytes))
        with self.model.changing(path, digest(data)):
            interface.write(path, data)
        self.done.update(["write", f"{interface.name} write"])

    def _delete(self, interface: Interface, path: str) -> None:
        with self.model.changing(path, None):
            interface.delete(path)
        self.done["delete"] += 1

    def _rename(self, gateway: Native, path: str) -> None:
        target = self._new_path()
        (state,) = self.model.files[path]
        with self.model.changing(path, None, uses_trash=False), self.model.changing(target, state):
            gateway.call("POST", "rename", json={"from": f"/{path}", "to": f"/{target}"})
        self.done["rename"] += 1

    def _snapshot(self, gateway: Native) -> None:
        name = f"{self.profile.name}-{next(self._numbers)}"
        gateway.call("POST", "snapshots", json={"name": name, "path": f"/{self.model.directory}"})
        self.model.snapshots[name] = dict(self.model.files)
        self.done["snapshot"] += 1
        if len(self.model.snapshots) > SNAPSHOTS_MAX:
            # The first snapshot stays, so that some contents live through the whole run.
            name = list(self.model.snapshots)[1]
            del self.model.snapshots[name]
            gateway.call("DELETE", f"snapshots/{name}")

    def _take_from_trash(self, gateway: Native, restores: bool) -> None:
        listed = self._random.choice(gateway.trash(self.model.directory))
        state = digest(gateway.read(listed["address"]))
        item = (listed["path"].lstrip("/"), state)
        if item not in self.model.trash_required:
            # An interrupted request may still remove it. The final check looks for unknown items.
            return
        with self.model.leaving_trash(item):
            if restores and self._random.random() < 0.3:
                self._restore(gateway, listed["address"], state)
            else:
                gateway.call("DELETE", f"trash/{listed['id']}")
                self.done["trash delete"] += 1

    def _restore(self, gateway: Native, address: str, state: str) -> None:
        target = self._new_path()
        with self.model.changing(target, state):
            gateway.call("POST", "restore", json={"from": address, "to": f"/{target}"})
        self.done["trash restore"] += 1
