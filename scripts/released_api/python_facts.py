"""Lists what programs may assume about a Python package. Each line is a dotted name and a fact about it.

Facts are phrased so that a compatible change only adds some.
"""

import ast
import dis
import inspect
import pkgutil
import types
import typing
from collections.abc import Iterator
from importlib import import_module
from typing import Any

POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
NAMED = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
# The only fact that lists several things. A later version may require fewer.
REQUIRES = "requires only:"
PLAIN_VALUES = (str, bytes, int, float, type(None))


def record(package: str) -> str:
    lines = {f"{name} {fact}\n" for name in _public_names(package) for fact in _facts(name)}
    return "".join(sorted(lines))


def breaks(released: str) -> list[str]:
    """Returns each released fact that no longer holds."""
    lines = [line.split(" ", 1) for line in released.splitlines()]
    current = {name: set(_facts(name)) for name in {name for name, _ in lines}}
    found = []
    for name, fact in lines:
        if not current[name]:
            found.append(f"{name} is gone")
        elif fact.startswith(REQUIRES):
            required = {word for now in current[name] if now.startswith(REQUIRES) for word in now.split()}
            if added := required - set(fact.split()):
                found.append(f"{name} now requires {', '.join(sorted(added))}")
        elif fact not in current[name]:
            found.append(f"{name} no longer {fact}")
    return list(dict.fromkeys(found))


def _public_names(package: str) -> Iterator[str]:
    children = pkgutil.walk_packages(import_module(package).__path__, f"{package}.")
    for module in map(
        import_module, [package, *(child.name for child in children if "._" not in child.name)]
    ):
        for name in getattr(module, "__all__", None) or _defined_names(module):
            yield f"{module.__name__}.{name}"
            value = getattr(module, name)
            # A re-exported class has its members listed where it is defined, unless that module is private.
            if inspect.isclass(value) and (value.__module__ == module.__name__ or "._" in value.__module__):
                yield from (f"{module.__name__}.{name}.{member}" for member in _own_members(value))


def _defined_names(module: types.ModuleType) -> Iterator[str]:
    """Leaves out the names that the module only imports."""
    statements = ast.parse(inspect.getsource(module)).body
    imports = [node for node in statements if isinstance(node, ast.Import | ast.ImportFrom)]
    imported = {alias.asname or alias.name.partition(".")[0] for node in imports for alias in node.names}
    return (name for name in vars(module) if not name.startswith("_") and name not in imported)


def _own_members(cls: type) -> Iterator[str]:
    for name, value in vars(cls).items():
        is_special = name.endswith("__") and name != "__annotate_func__" and inspect.isfunction(value)
        if is_special or not name.startswith("_"):
            yield name


def _facts(name: str) -> Iterator[str]:
    try:
        value = pkgutil.resolve_name(name)
    except (AttributeError, ImportError):
        return
    yield "exists"
    owner = pkgutil.resolve_name(name.rpartition(".")[0])
    if typing.is_typeddict(value):
        yield from _dictionary_facts(value)
    elif inspect.isclass(value):
        yield from _class_facts(value)
    elif inspect.isroutine(value):
        yield from _function_facts(value)
    elif typing.get_origin(value):
        yield from (f"includes {option}" for option in _options(value))
    elif inspect.isclass(owner) and isinstance(value, str):
        # Such as an exception's `code`. Modules' constants are tuning values, which may change.
        yield f"equals {value!r}"


def _class_facts(cls: type) -> Iterator[str]:
    for base in cls.__mro__[1:-1]:
        if not base.__name__.startswith("_"):
            yield f"inherits from {base.__name__}"
    package = cls.__module__.partition(".")[0]
    own_classes = [base for base in cls.__mro__ if base.__module__.partition(".")[0] == package]
    constructors = [vars(base)["__init__"] for base in own_classes if "__init__" in vars(base)]
    yield " ".join([REQUIRES, *(_required(constructors[0])[1:] if constructors else [])])

    steps = (step for constructor in constructors for step in dis.get_instructions(constructor))
    attributes = {step.argval for step in steps if step.opname == "STORE_ATTR"}
    for base in own_classes:
        attributes |= set(inspect.get_annotations(base))
        attributes |= {name for name, value in vars(base).items() if isinstance(value, property)}
    yield from (f"has the attribute {name}" for name in attributes if not name.startswith("_"))


def _dictionary_facts(cls: Any) -> Iterator[str]:
    # Programs build the dictionaries with `total=False`, and only read the others.
    if not cls.__total__:
        yield " ".join([REQUIRES, *sorted(cls.__required_keys__)])
    for key, annotation in typing.get_type_hints(cls).items():
        if not cls.__total__:
            yield from (f"accepts {option} as {key}" for option in _options(annotation))
            continue
        yield f"has the key {key}: {_text(annotation)}"
        if key in cls.__required_keys__:
            yield f"always has the key {key}"


def _function_facts(function: Any) -> Iterator[str]:
    signature, hints = inspect.signature(function), typing.get_type_hints(function)
    yield "needs await" if inspect.iscoroutinefunction(function) else "works without await"
    if "return" in hints:
        yield f"returns {_text(hints['return'])}"
    for position, (name, parameter) in enumerate(signature.parameters.items()):
        if parameter.kind not in POSITIONAL + NAMED:
            name = "*args" if parameter.kind is parameter.VAR_POSITIONAL else "**kwargs"
            yield f"takes {name}"
        elif isinstance(parameter.default, PLAIN_VALUES):
            yield f"defaults to {name}={parameter.default!r}"
        if parameter.kind in POSITIONAL:
            yield f"takes {name} at position {position}"
        if parameter.kind in NAMED:
            yield f"takes {name} by name"
        if hints.get(parameter.name, Any) is not Any:
            yield from (f"accepts {option} as {name}" for option in _options(hints[parameter.name]))
    yield " ".join([REQUIRES, *_required(function)])


def _required(function: Any) -> list[str]:
    parameters = inspect.signature(function).parameters.values()
    return [
        each.name for each in parameters if each.kind in POSITIONAL + NAMED and each.default is each.empty
    ]


def _options(annotation: Any) -> list[str]:
    """Splits unions and literals, so that a wider type has more options."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (typing.Union, types.UnionType):
        return [option for argument in arguments for option in _options(argument)]
    return list(map(repr, arguments)) if origin is typing.Literal else [_text(annotation)]


def _text(annotation: Any) -> str:
    """Unlike `repr`, this does not depend on the version of Python, or on where a type is defined."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (typing.Union, types.UnionType, typing.Literal):
        return " | ".join(sorted(_options(annotation)))
    if origin:
        return f"{_text(origin)}[{', '.join(map(_text, arguments))}]"
    if isinstance(annotation, list):
        return f"[{', '.join(map(_text, annotation))}]"
    return "None" if annotation is type(None) else getattr(annotation, "__name__", repr(annotation))
