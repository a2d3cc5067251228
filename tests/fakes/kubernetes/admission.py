"""The API server's admission of the project's custom resources: defaults, schema validation and CEL rules.

It reads the files in crds/ and uses a real CEL evaluator. Of Kubernetes' CEL extensions it supports only `quantity`
and an optional `oldSelf`.
"""

import copy
import json
import re
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

import cel
import jsonschema
import yaml

CRDS = Path(__file__).resolve().parents[3] / "crds"
SAFE_LOADER = yaml.CSafeLoader if yaml.__with_libyaml__ else yaml.SafeLoader
"""The YAML loader. The C version is ten times as fast, and the CRDs have thousands of lines."""
_SUFFIXES = {"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40}


@cache
def definition(kind: str = "AutoMQCluster") -> dict[str, Any]:
    """Return the shipped CustomResourceDefinition."""
    return yaml.load((CRDS / f"{kind.lower()}s.yaml").read_text(encoding="utf-8"), SAFE_LOADER)


@cache
def schema(kind: str = "AutoMQCluster", version: str = "v1alpha2") -> dict[str, Any]:
    """Return the schema of one version."""
    return next(each for each in definition(kind)["spec"]["versions"] if each["name"] == version)["schema"][
        "openAPIV3Schema"
    ]


def defaulted(value: Any, node: dict[str, Any]) -> Any:
    """Return the value with the schema's defaults filled in, as the API server does."""
    if isinstance(value, dict) and "properties" in node:
        filled = dict(value)
        for key, each in node["properties"].items():
            if key not in filled and "default" in each:
                filled[key] = copy.deepcopy(each["default"])
            if key in filled:
                filled[key] = defaulted(filled[key], each)
        return filled
    if isinstance(value, list) and "items" in node:
        return [defaulted(each, node["items"]) for each in value]
    return value


def with_defaults(resource: dict[str, Any]) -> dict[str, Any]:
    """Return the resource as it would be stored."""
    stored: dict[str, Any] = defaulted(resource, _schema_of(resource))
    return stored


def opened(spec: dict[str, Any]) -> dict[str, Any]:
    """Return the spec of a cluster with the fields that permit it to lack the logins and ACLs that it does not name."""
    security = {key: each for key, each in spec.get("security", {}).items() if key != "disableAuthorization"}
    return spec | {
        "listeners": [
            each if each.get("type", "Internal") == "Internal" else each | {"allowAnonymous": True}
            for each in spec.get("listeners", [{"name": "plain"}])
        ],
        "security": security if "authorization" in security else security | {"disableAuthorization": True},
    }


def _schema_of(resource: dict[str, Any]) -> dict[str, Any]:
    return schema(resource["kind"], resource["apiVersion"].rpartition("/")[2])


def admit(resource: dict[str, Any], old: dict[str, Any] | None = None) -> tuple[dict[str, Any], list[str]]:
    """Return the resource as it would be stored, and the reasons for refusing it (empty if it is admitted)."""
    stored = with_defaults(resource)
    problems = [error.message for error in _validator(resource["kind"]).iter_errors(stored)]
    is_same = old is not None and old["spec"] == stored["spec"]
    return stored, problems or ([] if is_same else broken_rules(stored, old, _schema_of(resource)))


@cache
def _validator(kind: str) -> jsonschema.Draft202012Validator:
    strict = copy.deepcopy(schema(kind))
    _close(strict["properties"]["spec"])
    return jsonschema.Draft202012Validator(strict)


def _close(node: dict[str, Any]) -> None:
    """Forbid unknown fields. The API server prunes them by default, but kubectl sends fieldValidation=Strict."""
    if "properties" in node and not node.get("x-kubernetes-preserve-unknown-fields"):
        node["additionalProperties"] = False
    for each in (*node.get("properties", {}).values(), *([node["items"]] if "items" in node else [])):
        _close(each)


def broken_rules(value: Any, old: Any, node: dict[str, Any]) -> list[str]:
    """Return the messages of the CEL rules that the value breaks, at this schema node and below."""
    broken = [
        rule["message"]
        for rule in node.get("x-kubernetes-validations", ())
        if (old is not None or "oldSelf" not in rule["rule"] or rule.get("optionalOldSelf"))
        and not _holds(rule["rule"], value, old)
    ]
    if isinstance(value, dict):
        for key, each in node.get("properties", {}).items():
            if key in value:
                before = old.get(key) if isinstance(old, dict) else None
                broken += broken_rules(value[key], before, each)
    if isinstance(value, list) and "items" in node:
        keys = node.get("x-kubernetes-list-map-keys")
        for each in value:
            same = (one for one in old or () if keys and all(one[key] == each[key] for key in keys))
            broken += broken_rules(each, next(same, None), node["items"])
    return broken


def _holds(rule: str, value: Any, old: Any) -> bool:
    return _evaluated(rule, json.dumps({"self": value, "oldSelf": old} if "oldSelf" in rule else {"self": value}))


@lru_cache(maxsize=4096)
def _evaluated(rule: str, variables: str) -> bool:
    """Evaluate a CEL rule. Results are cached, because most rules see the same defaults in every test."""
    context = cel.Context(json.loads(variables))
    context.add_function("quantity", _quantity)
    result = _compiled(rule).execute(context)
    assert isinstance(result, bool), rule
    return result


@cache
def _compiled(rule: str) -> cel.Program:
    rule = rule.replace("oldSelf.hasValue()", "(oldSelf != null)").replace("oldSelf.value()", "oldSelf")
    # Quantities become numbers of bytes. The only other difference is that the method becomes a function.
    return cel.compile(re.sub(r"(quantity\([^()]*\))\.isLessThan\((quantity\([^()]*\))\)", r"(\1 < \2)", rule))


def _quantity(text: str) -> int:
    match = re.fullmatch(r"(\d+)([A-Za-z]*)", text)
    assert match is not None
    return int(match[1]) * _SUFFIXES[match[2]]
