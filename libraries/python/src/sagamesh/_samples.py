"""Makes up values for a JSON Schema, with which a type is tried.

`libraries/sample-cases.json` holds it to the values of the TypeScript library and of `meshctl sync`.
"""

import math
import re
from collections.abc import Callable, Iterator
from typing import Any

Schema = dict[str, Any]

_NUMBERS = [2, 12, 0, 1000, -3]
_TEXTS = ["example", "EUR", "EXAMPLE", " Example ", "12", "12.50", "true", "someone@example.org", "ZXhhbXBsZQ=="]
_FORMATS = {
    "uuid": ["01900000-0000-7000-8000-000000000001", "01900000-0000-4000-8000-000000000001"],
    "date-time": ["2026-01-31T09:30:00.123Z", "2126-01-31T09:30:00Z", "2026-01-31T09:30:00"],
    "date": ["2026-01-31", "2126-01-31"],
    "time": ["09:30:00Z", "09:30:00"],
    "duration": ["PT1H"],
    "email": ["someone@example.org"],
    "uri": ["https://example.org/"],
    "ipv6": ["2001:db8::1"],
    "ipv": ["192.0.2.1", "2001:db8::1"],
}

_REPEATS = r"(?:([*?])|\+|\{(\d+)[^}]*\})?"
# A character, a class or an escape, and how often it repeats; or an anchor.
_ATOM = re.compile(r"(\[(?:\\.|[^\]])*\]|\\.|[^^$])" + _REPEATS + r"\??|[$^]")
# A group without one inside it, its first alternative, and how often it repeats.
_GROUP = re.compile(r"(?<!\\)\((\?[=!]|\?[a-z]*:?|\?P<\w+>)?((?:\\.|[^()|\\])*)(?:\\.|[^()\\])*\)" + _REPEATS)


def choices(schema: Schema) -> list[Any]:
    """Some values for a schema, the most likely one first."""
    made = [it for branch in _branches(schema) for it in [*branch.get("examples", []), *_of_branch(branch)]]
    return list({repr(it): it for it in [*schema.get("examples", []), *made]}.values())


def variants(schema: Schema, value: Any) -> Iterator[Any]:
    """Values that differ from `value` in one place."""
    yield from choices(schema)
    branches = [it for it in _branches(schema) if it.get("type") in ("object", "array")]
    for branch in branches:
        # The value is of one branch of a union at most, and the others have to be tried too.
        is_own = len(branches) == 1 and isinstance(value, dict | list)
        for base in [value] if is_own else [value, *choices(branch)[:1]]:
            if isinstance(base, dict) and branch["type"] == "object":
                yield from _object_variants(branch, base)
            elif isinstance(base, list) and branch["type"] == "array":
                # The first item of a list stands for the others.
                items = branch.get("prefixItems", [_inner(branch, "items")])
                for index, (item, of_item) in enumerate(zip(base, items, strict=False)):
                    yield from ([*base[:index], it, *base[index + 1 :]] for it in variants(of_item, item))


def inlined(root: Schema) -> Schema:
    """A schema with each `$ref` replaced by its definition. Where a type would contain itself, no value fits."""

    def inline(node: Any, open_refs: tuple[str, ...]) -> Any:
        if isinstance(node, list):
            return [inline(it, open_refs) for it in node]
        if not isinstance(node, dict):
            return node
        own = {key: inline(it, open_refs) for key, it in node.items() if key not in ("$ref", "$defs")}
        if not isinstance(ref := node.get("$ref"), str):
            return own
        definition = root.get("$defs", {}).get(ref.removeprefix("#/$defs/"), {})
        return {"anyOf": []} if ref in open_refs else inline(definition, (*open_refs, ref)) | own

    return dict(inline(root, ()))


def _object_variants(schema: Schema, value: dict[str, Any]) -> Iterator[Any]:
    properties = schema.get("properties", {})
    for name, inner in value.items():
        field = properties.get(name, _inner(schema, "additionalProperties"))
        yield from (value | {name: it} for it in variants(field, inner))
        if name in properties and name not in schema.get("required", []):
            yield {other: it for other, it in value.items() if other != name}


def _inner(schema: Schema, keyword: str) -> Schema:
    """A schema may also be `true`."""
    inner = schema.get(keyword)
    return inner if isinstance(inner, dict) else {}


def _branches(schema: Schema) -> list[Schema]:
    if (branches := schema.get("anyOf", schema.get("oneOf"))) is not None:
        return [it for branch in branches for it in _branches(branch)]
    return [schema | {"type": it} for it in schema["type"]] if isinstance(schema.get("type"), list) else [schema]


def _of_branch(schema: Schema) -> list[Any]:
    if "enum" in schema or "const" in schema:
        return list(schema.get("enum", [schema.get("const")]))
    makers: dict[str, Callable[[Schema], list[Any]]] = {
        "string": _texts,
        "integer": _numbers,
        "number": _numbers,
        "array": _lists,
        "object": _objects,
        "boolean": lambda _: [True, False],
        "null": lambda _: [None],
    }
    return makers[schema["type"]](schema) if schema.get("type") in makers else ["example"]


def _matches(pattern: str, text: str) -> bool:
    try:
        return re.search(pattern, text) is not None
    except re.error:
        # Pydantic's patterns are Rust's, which has more than Python. The type will tell.
        return True


def _text_for(pattern: str) -> str:
    """A short text that is likely to match a pattern."""

    def repeated(text: str, is_optional: str | None, times: str | None) -> str:
        return "" if is_optional else text * int(times or 1)

    def letter(atom: str | None) -> str:
        return next((it for it in f"Aa1{atom} " if atom and _matches(f"^{atom}$", it)), "")

    flat = f"({pattern})"
    count = 1
    while count:
        flat, count = _GROUP.subn(lambda it: "" if it[1] in ("?=", "?!") else repeated(it[2], it[3], it[4]), flat)
    return _ATOM.sub(lambda it: repeated(letter(it[1]), it[2], it[3]), flat)


def _texts(schema: Schema) -> list[Any]:
    pattern = schema.get("pattern", "")
    least = schema.get("minLength", 1)
    # Pydantic has formats such as `uuid4` and `ipvanyaddress`.
    formatted = next((texts for name, texts in _FORMATS.items() if schema.get("format", "").startswith(name)), [])
    texts = [*(formatted or _TEXTS), _text_for(pattern), "x" * least]
    return [it for it in texts if least <= len(it) <= schema.get("maxLength", math.inf) and _matches(pattern, it)]


def _numbers(schema: Schema) -> list[Any]:
    above, below = schema.get("exclusiveMinimum", -math.inf), schema.get("exclusiveMaximum", math.inf)
    step = schema.get("multipleOf", min(1, (below - above) / 2))
    least, most = schema.get("minimum", above + step), schema.get("maximum", below - step)
    within = [min(max(it, least), most) for it in _NUMBERS]
    return [math.ceil(it / step) * step for it in within] if "multipleOf" in schema else within


def _lists(schema: Schema) -> list[Any]:
    if "prefixItems" in schema:
        return [[it for item in schema["prefixItems"] for it in choices(item)[:1]]]
    items = choices(_inner(schema, "items"))
    least = schema.get("minItems", 0)
    full = [[items[index % len(items)] for index in range(max(least, 1))]] if items else []
    return full if least else [*full, []]


def _objects(schema: Schema) -> list[Any]:
    if "properties" in schema:
        return [{name: it for name, field in schema["properties"].items() for it in choices(field)[:1]}]
    names = choices({"type": "string"} | _inner(schema, "propertyNames"))
    return [*({str(name): it} for it in choices(_inner(schema, "additionalProperties"))[:1] for name in names), {}]
