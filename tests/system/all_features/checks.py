"""Compares stores with the models while nothing writes. No request may fail."""

from collections.abc import Sequence

from harness import Key

from .interfaces import S3, Interface, Native
from .model import Model, check_tree, digest


def read_tree(interface: Interface, directory: str, model: Model) -> dict[str, str | None]:
    """Reads a directory that is the model's own, or a copy of it."""
    found = {}
    for name in interface.names(directory):
        state = digest(interface.read(f"{directory}/{name}"))
        assert state, f"{directory}/{name} in {interface.name} is listed, but absent"
        found[f"{model.directory}/{name}"] = state
    return found


def check_files(models: Sequence[Model], interfaces: Sequence[Interface]) -> None:
    for model in models:
        for interface in interfaces:
            check_tree(model.files, read_tree(interface, model.directory, model), interface.name)


def settle_uncertain_paths(models: Sequence[Model], key: Key) -> None:
    """From now on, all interfaces, the mirror and the restored store must agree on these too."""
    native = Native(key, key.server.native_url)
    for model in models:
        found = read_tree(native, model.directory, model)
        check_tree(model.files, found, native.name)
        model.files = {path: {state} for path, state in found.items()}


def check_snapshots(models: Sequence[Model], key: Key) -> None:
    native = Native(key, key.server.native_url)
    s3 = S3(key, key.server.s3_url)
    for model in models:
        for name, expected in model.snapshots.items():
            address = f"tenant:/@{name}/{model.directory}"
            check_tree(expected, read_tree(native, address, model), address)
            in_bucket = model.directory.replace("data/", f"data_{name}/")
            check_tree(expected, read_tree(s3, in_bucket, model), in_bucket)


def check_trash(models: Sequence[Model], key: Key) -> None:
    native = Native(key, key.server.native_url)
    for model in models:
        items = native.trash(model.directory)
        model.check_trash(
            [(item["path"].lstrip("/"), digest(native.read(item["address"]))) for item in items]
        )


def check_store(models: Sequence[Model], key: Key, interfaces: Sequence[Interface]) -> None:
    check_files(models, interfaces)
    check_snapshots(models, key)
    check_trash(models, key)


def check_mirror(models: Sequence[Model], target: Key) -> None:
    native = Native(target, target.server.native_url)
    for model in models:
        directory = model.directory.replace("data/", "copy/")
        check_tree(model.files, read_tree(native, directory, model), "the mirror")
