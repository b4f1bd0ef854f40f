"""Prints TypeScript declarations of the HTTP API, against which the console's source is checked."""

import json
from pathlib import Path
from typing import Any

Schema = dict[str, Any]

PRIMITIVES = {
    "integer": "number",
    "number": "number",
    "string": "string",
    "boolean": "boolean",
    "null": "null",
}


def object_type(schema: Schema) -> str:
    values = schema.get("additionalProperties")
    if isinstance(values, dict):
        return f"{{ [name: string]: {type_of(values)} }}"
    required = schema.get("required", [])
    fields = schema.get("properties", {}).items()
    return (
        "{ "
        + " ".join(f"'{name}'{'' if name in required else '?'}: {type_of(s)};" for name, s in fields)
        + " }"
    )


def named_type(name: str, schema: Schema) -> str:
    if name == "array":
        return f"({type_of(schema.get('items', {}))})[]"
    return object_type(schema) if name == "object" else PRIMITIVES[name]


def type_of(schema: Schema) -> str:
    if "$ref" in schema:
        return str(schema["$ref"]).rsplit("/", 1)[1]
    if "const" in schema or "enum" in schema:
        return " | ".join(json.dumps(value) for value in schema.get("enum", [schema.get("const")]))
    if variants := schema.get("oneOf") or schema.get("anyOf"):
        return " | ".join(type_of(variant) for variant in variants)
    names = schema.get("type", [])
    return (
        " | ".join(named_type(name, schema) for name in ([names] if isinstance(names, str) else names))
        or "unknown"
    )


def json_type(messages: list[Schema]) -> str:
    bodies = [message.get("content", {}).get("application/json") for message in messages]
    return " | ".join(sorted({type_of(body.get("schema", {})) for body in bodies if body})) or "undefined"


def query_type(operation: Schema) -> str:
    """The server refuses any other parameter. An empty object type would accept them all."""
    names = [parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "query"]
    fields = " ".join(f"'{name}'?: QueryValue;" for name in names)
    return f"{{ {fields} }}" if names else "{ [name: string]: never }"


def main() -> None:
    document = json.loads((Path(__file__).parent.parent / "docs/openapi.json").read_text())
    print("declare namespace Api {")
    for name, schema in document["components"]["schemas"].items():
        print(f"  type {name} = {type_of(schema)};")
    print("  type QueryValue = string | number | boolean | null | undefined;")
    print("  interface Routes {")
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path.removeprefix('/api/nfs/')}"
            body = json_type([operation.get("requestBody", {})])
            reply = json_type([r for status, r in operation["responses"].items() if status.startswith("2")])
            print(f"    '{route}': {{ query: {query_type(operation)}; body: {body}; reply: {reply} }};")
    print("  }\n}")


if __name__ == "__main__":
    main()
