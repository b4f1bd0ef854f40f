"""Writes a program that uses every public item in each way that a later change could break.

The compiler then judges compatibility, so moved items, aliases and re-exports need no rules here.
"""

import re
from collections import defaultdict
from collections.abc import Iterator

from .errors import ToolError
from .rust_check import SEPARATOR
from .rustdoc import Api, Generics, Item, Json, Writer, angled, variant

PRELUDE = """\
// Written by `python -m scripts.released_api --record`. Each probe is compiled, but never run.
struct Type<T: ?Sized>(std::marker::PhantomData<fn(&T) -> &T>);
fn any<T>() -> T { loop {} }
fn type_of<T: ?Sized>(_: &T) -> Type<T> { any() }
fn output_of<F: Future>(_: F) -> Type<F::Output> { any() }
fn is_send(_: impl Send) {}
trait Infer { fn infer() {} }
impl<T: ?Sized> Infer for T {}
"""

# Stable programs cannot name these.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
NO_GENERICS: Json = {"params": [], "where_predicates": []}

# A sentence about the released item, and the code that relies on it.
Probe = tuple[str, str]


def program(api: Api, public_crates: list[str]) -> str:
    """Covers all items of `public_crates`, and the items of other crates that they expose."""

    def is_public(path: str) -> bool:
        return path.partition("::")[0] in public_crates

    lines = {path: [_line(f"{path} existed", f"use {path};")] for path in api.other_paths if is_public(path)}
    pending = [item for item, paths in api.paths.items() if any(map(is_public, paths))]
    while pending:
        item = pending.pop()
        if api.path(item) not in lines:
            probes = ItemProbes(api, item)
            lines[probes.path] = [_line(*probe) for probe in probes.all()]
            pending += probes.writer.mentioned
    return PRELUDE + "".join("\n" + "".join(lines[path]) for path in sorted(lines))


def _line(sentence: str, code: str) -> str:
    sentence = re.sub(r"\bstd::(\w+::)+", "", sentence)
    return f"const _: () = {{ {code} }};{SEPARATOR}{sentence}\n"


def _function(generics: Generics, parameters: str, body: str) -> str:
    return f"fn f{generics.parameters}({parameters}){generics.where} {{ {body} }}"


def _has_type(expression: str, expected: str) -> str:
    # In one statement, the expected type would let the compiler coerce the value.
    return f"let found = {expression}; let _: Type<{expected}> = found;"


def _implements(generics: Generics, implementer: str, traits: str) -> str:
    has = f"Has{generics.parameters}"
    return (
        f"trait {has}: {traits}{generics.where} {{}} "
        f"impl{generics.parameters} {has} for {implementer}{generics.where} {{}}"
    )


class ItemProbes:
    def __init__(self, api: Api, item: Item) -> None:
        self.api, self.item, self.path = api, item, api.path(item)
        self.writer = Writer(api, item.crate)
        self.kind, self.inner = variant(api.get(item)["inner"])
        self.generics = self.writer.generics(self.inner.get("generics", NO_GENERICS))
        self.type = self.writer.self_type = self.path + self.generics.parameters

    def all(self) -> Iterator[Probe]:
        for path in self.api.paths[self.item]:
            yield f"{path} existed", f"use {path};"
        match self.kind:
            case "struct":
                yield from self._parameters()
                yield from self._fields(self.path, self.api.get(self.item))
                yield from self._impls()
            case "enum":
                yield from self._parameters()
                yield from self._variants()
                yield from self._impls()
            case "type_alias":
                target = self.writer.type(self.inner["type"])
                body = f"let _: Type<{target}> = any::<Type<{self.type}>>();"
                yield f"{self.path} was {target}", _function(self.generics, "", body)
            case "constant" | "static":
                yield self._constant(self.path, self.path, self.inner, self.generics)
            case "function":
                yield from self._call(self.path, self.path, self.inner, NO_GENERICS)
            case "trait":
                yield from self._trait()
            case _:
                raise ToolError(f"{self.path} is a {self.kind}; add that kind to rust_probes.py")

    def _members(self, ids: list[int | None]) -> list[Json]:
        return [self.api.get(Item(self.item.crate, id)) for id in ids if id is not None]

    def _parameters(self) -> Iterator[Probe]:
        code = f"type T{self.generics.parameters} = {self.type};"
        if not self.generics.types:
            # An expression infers omitted type parameters, even those with a default.
            code += f" fn f() {{ {self.path}::infer() }}"
        yield f"{self.path} had the generic parameters <{self.generics.parameters[1:-1]}>", code
        parameters = self.inner["generics"]["params"]
        defaults = [parameter["kind"].get("type", {}).get("default") for parameter in parameters]
        if defaults and all(defaults):
            full = f"{self.path}<{self.writer.types(defaults)}>"
            yield f"{self.path} meant {full}", f"fn f(v: Type<{self.path}>) -> Type<{full}> {{ v }}"

    def _fields(self, path: str, owner: Json) -> Iterator[Probe]:
        """Covers a struct, or an enum's variant."""
        shape, contents = variant(variant(owner["inner"])[1]["kind"])
        if isinstance(contents, dict):
            ids, has_private = contents["fields"], contents["has_stripped_fields"]
        else:
            ids, has_private = contents or [], None in (contents or [])
        values = {}
        for field in self._members(ids):
            name, expected = field["name"], self.writer.type(field["inner"]["struct_field"])
            body = f"if let {path} {{ {name}: field, .. }} = v {{ {_has_type('type_of(field)', expected)} }}"
            yield f"{path}.{name} was {expected}", _function(self.generics, f"v: &{self.type}", body)
            # Only the released type parameters can be inferred from these values.
            is_generic = set(re.findall(r"\w+", expected)) & set(self.generics.types)
            values[name] = f"any::<{expected}>()" if is_generic else "any()"
        if has_private or "non_exhaustive" in owner["attrs"]:
            return
        if isinstance(contents, dict):
            value = f"{path} {{ {', '.join(f'{name}: {value}' for name, value in values.items())} }}"
        else:
            value = f"{path}({', '.join(values.values())})" if shape == "tuple" else path
        # A variant need not mention all of its enum's parameters.
        binding = f"_: {self.type}" if self.kind == "enum" else "_"
        yield (
            f"{path} could be built from its fields",
            _function(self.generics, "", f"let {binding} = {value};"),
        )

    def _variants(self) -> Iterator[Probe]:
        variants = self._members(self.inner["variants"])
        paths = [f"{self.path}::{member['name']}" for member in variants]
        for path, member in zip(paths, variants, strict=True):
            yield from self._fields(path, member)
        if "non_exhaustive" in self.api.get(self.item)["attrs"] or self.inner["has_stripped_variants"]:
            return
        arms = " ".join(f"{path} {{ .. }} => {{}}" for path in paths)
        yield (
            f"{self.path} had no other variants",
            _function(self.generics, f"v: {self.type}", f"match v {{ {arms} }}"),
        )
        if all(member["inner"]["variant"]["kind"] == "plain" for member in variants):
            number = -1
            for path, member in zip(paths, variants, strict=True):
                explicit = member["inner"]["variant"]["discriminant"]
                number = int(explicit["value"]) if explicit else number + 1
                yield f"{path} was number {number}", f"assert!({path} as i128 == {number});"

    def _impls(self) -> Iterator[Probe]:
        traits: dict[str, list[str]] = defaultdict(list)
        for block in (member["inner"]["impl"] for member in self._members(self.inner["impls"])):
            if block["blanket_impl"] or block["is_negative"]:
                continue
            implementer = self.writer.self_type = self.writer.type(block["for"])
            if not block["trait"]:
                yield from self._inherent_items(block, implementer)
                continue
            if block["trait"]["path"].rpartition("::")[2] in UNSTABLE_TRAITS:
                continue
            associated = [
                f"{member['name']} = {self.writer.type(member['inner']['assoc_type']['type'])}"
                for member in self._members(block["items"])
                if "assoc_type" in member["inner"]
            ]
            trait, generics = (
                self.writer.path(block["trait"], associated),
                self.writer.generics(block["generics"]),
            )
            if generics.parameters:
                yield f"{implementer} implemented {trait}", _implements(generics, implementer, trait)
            else:
                traits[implementer].append(trait)
        for implementer, names in traits.items():
            code = _implements(Generics([], [], []), implementer, " + ".join(sorted(names)))
            yield f"{implementer} implemented its traits", code

    def _inherent_items(self, block: Json, implementer: str) -> Iterator[Probe]:
        for member in self._members(block["items"]):
            kind, inner = variant(member["inner"])
            name, expression = f"{self.path}::{member['name']}", f"<{implementer}>::{member['name']}"
            if kind == "function":
                yield from self._call(name, expression, inner, block["generics"])
            else:
                yield self._constant(name, expression, inner, self.writer.generics(block["generics"]))

    def _constant(self, name: str, expression: str, constant: Json, generics: Generics) -> Probe:
        expected = self.writer.type(constant["type"])
        return f"{name} was {expected}", _function(
            generics, "", _has_type(f"type_of(&{expression})", expected)
        )

    def _call(self, name: str, expression: str, function: Json, outer_generics: Json) -> Iterator[Probe]:
        generics = self.writer.generics(outer_generics, function["generics"])
        types = [self.writer.type(value) for _, value in function["sig"]["inputs"]]
        parameters = ", ".join(f"a{index}: {text}" for index, text in enumerate(types))
        if own_types := self.writer.generics(function["generics"]).types:
            expression += f"::{angled(own_types)}"
        call = f"{expression}({', '.join(f'a{index}' for index in range(len(types)))})"
        output, is_async = self.writer.type(function["sig"]["output"]), function["header"]["is_async"]
        sentence = f"{name} was {'async ' if is_async else ''}fn({', '.join(types)}) -> {output}"

        if "(impl " in output:
            raise ToolError(f"{name} returns `impl Trait`; name the type, or add a probe to rust_probes.py")
        body = _has_type(f"output_of({call})" if is_async else f"type_of(&{call})", output)
        yield sentence, _function(generics, parameters, body)
        if not any("(impl " in text for text in types):
            # A new type parameter would break arguments such as `x.into()`.
            yield f"{name} had no other type parameters", _function(generics, "", f"let _ = {expression};")
        if function["header"]["is_const"]:
            yield (
                f"{name} was const",
                "const " + _function(generics, parameters, f"std::mem::forget({call});"),
            )
        if is_async:
            # The future holds the arguments, so it can be Send only if they are.
            generics.predicates += [f"{parameter}: Send + Sync" for parameter in generics.types]
            parameters = parameters.replace("(impl ", "(impl Send + Sync + ")
            yield f"the future of {name} was Send", _function(generics, parameters, f"is_send({call});")

    def _trait(self) -> Iterator[Probe]:
        members = self._members(self.inner["items"])
        if self.generics.parameters or any("function" not in member["inner"] for member in members):
            raise ToolError(f"{self.path} has generics or associated items; extend rust_probes.py")
        methods = {member["name"]: member["inner"]["function"] for member in members}
        supertraits = self.writer.bounds(self.inner["bounds"])
        if supertraits:
            code = _implements(Generics([], ["T"], [f"T: {self.path}"]), "T", supertraits)
            yield f"{self.path} implied {supertraits}", code
        if self.inner["is_dyn_compatible"]:
            yield f"{self.path} could be a trait object", f"fn f(_: &dyn {self.path}) {{}}"

        self.writer.self_type = "Self"
        required = {name: method for name, method in methods.items() if not method["has_body"]}
        for sentence, chosen in ("only its required methods", required), ("all its methods", methods):
            bodies = " ".join(self._definition(name, method) for name, method in chosen.items())
            header = f"impl<T> {self.path} for Own<T> where Own<T>: {supertraits}"
            yield (
                f"{self.path} could be implemented with {sentence}",
                f"struct Own<T>(T); {header} {{ {bodies} }}",
            )

        # Programs need the provided implementations, such as `SystemRandom`, although no signature names them.
        for member in self._members(self.inner["implementations"]):
            self.writer.type(member["inner"]["impl"]["for"])

    def _definition(self, name: str, method: Json) -> str:
        generics, signature = self.writer.generics(method["generics"]), method["sig"]
        parameters = ", ".join(
            f"{'self' if parameter == 'self' else '_'}: {self.writer.type(value)}"
            for parameter, value in signature["inputs"]
        )
        keyword = "async fn" if method["header"]["is_async"] else "fn"
        output = self.writer.type(signature["output"])
        return f"{keyword} {name}{generics.parameters}({parameters}) -> {output}{generics.where} {{ any() }}"
